"""State that a unit keeps on its machine between hooks."""

from __future__ import annotations

import contextlib
import json
import pathlib
import time

import errors
from cluster.analysis import join_limits
from cluster.model import generation
from cluster.model.view import KnownVoters
from machine import codec, files

TIMERS_FILE = files.MEMORY / "since.json"
DATA_CHECK_FILE = files.MEMORY / "data-examined"
"""Caches the result of the last check for damaged data.

Older versions of the charm used a file named `examined`. That file is ignored, because they also
recorded data as damaged when they merely lacked the memory to read it.
"""
JOINS_FILE = files.MEMORY / "joins.json"
STATE_DIR = pathlib.Path("/var/lib/etcd-charm")
MOUNT_WAIT = 60.0  # seconds
MISSING_MOUNT_FILE = files.MEMORY / "missed"
"""Names the storage that a hook waited for without success. Later hooks do not wait for it."""
_BOOT_KEY = "began"
"""The key in `TIMERS_FILE` that holds `_boot_time` at the time of writing."""


_VOTERS = codec.Codec(KnownVoters)


class LocalState:
    """One unit's state on its machine, stored apart from etcd's data.

    Timers and caches are lost at a reboot. Counters and the voter list are kept on the root disk.
    """

    def __init__(self, unit: str):
        self._unit = unit
        member = generation.member_name(unit)
        self._counters = STATE_DIR / f"{member}.json"
        self._voters = STATE_DIR / f"{member}-voters.json"
        self._mounted = STATE_DIR / f"{member}-mounted"

    # Kept in /run, so lost at a reboot.

    def read_timers(self) -> dict[str, float]:
        """Return the start time of each planner timer, in seconds since the epoch.

        The times are corrected for any jump of the wall clock since they were written, as after a
        late NTP sync or a suspend. Otherwise a jump would count as time spent waiting.
        """
        began = _boot_time()
        try:
            raw = json.loads(TIMERS_FILE.read_text())
        except (OSError, ValueError):
            return {}
        jump = began - float(raw.pop(_BOOT_KEY, began))
        return {str(key): float(value) + jump for key, value in raw.items()}

    def update_timers(self, clocks: tuple[str, ...], now: float) -> None:
        """Start the named timers unless they are running already, and delete all others."""
        before = self.read_timers()
        wanted = {clock: min(before.get(clock, now), now) for clock in clocks}
        if wanted != before:
            _write_timers(wanted)

    def expire_timer(self, key: str) -> None:
        """Make a timer older than any timeout, for as long as the planner keeps it."""
        _write_timers({**self.read_timers(), key: 0.0})

    def cached_data_check(self, key: str) -> bool | None:
        """Return whether the data check cached under `key` found damage, or None if not cached."""
        try:
            recorded, _, found = DATA_CHECK_FILE.read_text().rpartition("\n")
        except (OSError, ValueError):
            return None
        return found == "broken" if recorded == key else None

    def cache_data_check(self, key: str, found: bool) -> None:
        """Cache the result of a data check, so that the next hook need not read all the data."""
        files.write(DATA_CHECK_FILE, f"{key}\n{'broken' if found else 'whole'}")

    def count_joins(self) -> int:
        """Return the attempts to join in the last hour, since this unit was last a voter."""
        return len(_recent_joins())

    def record_join(self) -> None:
        """Count one attempt to join."""
        JOINS_FILE.parent.mkdir(parents=True, exist_ok=True)
        JOINS_FILE.write_text(json.dumps([*_recent_joins(), time.time()]))

    def undo_join(self) -> None:
        """Stop counting the last attempt to join, because etcd refused to add the learner."""
        JOINS_FILE.write_text(json.dumps(_recent_joins()[:-1]))

    def clear_joins(self) -> None:
        """Stop counting all attempts to join, because this unit has become a voter."""
        JOINS_FILE.unlink(missing_ok=True)

    # Kept on the machine's root disk.

    def read_counters(self) -> dict[str, int]:
        """Return those of the counters `begun`, `turn_done` and `restarted` that are set.

        `begun` is the last generation started here. `turn_done` is the number of the last restart
        lock that this unit used. `restarted` is the number of the last lock under which etcd was
        really restarted.

        Raises:
            errors.UnreadableError: the file cannot be read now. It must not be treated as empty:
                an update would overwrite it, and the unit could bootstrap a generation twice.
        """
        try:
            return dict(json.loads(self._counters.read_text()))
        except (FileNotFoundError, ValueError):
            return {}
        except OSError as error:
            raise _read_error(self._counters, error) from error

    def update_counters(self, **numbers: int) -> None:
        """Set counters. Unlike the databag, they survive a hook that is killed."""
        files.ensure_dir(STATE_DIR)
        files.write(self._counters, json.dumps({**self.read_counters(), **numbers}))

    def known_voters(self) -> KnownVoters:
        """Return the voters that a quorum last reported to this unit."""
        return _VOTERS.read_file(self._voters)

    def save_known_voters(self, voters: KnownVoters) -> None:
        """Save the voters for use after a loss of quorum, unless the disk is full."""
        if voters != self.known_voters():
            with contextlib.suppress(OSError):
                files.ensure_dir(STATE_DIR)
                files.write(self._voters, _VOTERS.to_json(voters))

    def await_storage(
        self, place: pathlib.Path, advice: str = "Check `juju storage`"
    ) -> pathlib.Path | None:
        """Return the path of attached storage, or None if it is only an empty directory.

        Juju and LXD may mount storage late, even at the next boot, and the mount would hide any
        data written there before. After a reboot, hooks can also run before the storage is mounted
        again, which must not be mistaken for a lost disk. Only the first such hook waits for the
        mount, because a running hook blocks every other charm on the machine.

        `place` is the mount point. `advice` is what the operator should do if it stays unmounted.

        Raises:
            errors.DataError: the storage was mounted before, and did not return within
                `MOUNT_WAIT`.
            errors.UnreadableError: the record of earlier mounts cannot be read now.
        """
        until = time.monotonic() + (0 if _read_path(MISSING_MOUNT_FILE) == place else MOUNT_WAIT)
        while not files.is_mount(place):
            if _read_path(self._mounted) != place:
                aside = (files.list_directory(place / name, "") for name in ("prepared", "kept"))
                return place if files.is_folder(place / "current") or any(aside) else None
            if time.monotonic() >= until:
                with contextlib.suppress(OSError):
                    files.ensure_dir(MISSING_MOUNT_FILE.parent)
                    files.write(MISSING_MOUNT_FILE, str(place))
                raise errors.DataError(
                    f"This unit's storage is not mounted at {place}. Nothing was changed, and "
                    f"the charm will retry. {advice}"
                )
            time.sleep(0.5)
        with contextlib.suppress(OSError):
            MISSING_MOUNT_FILE.unlink(missing_ok=True)
            files.ensure_dir(STATE_DIR)
            files.write(self._mounted, str(place))
        return place

    def await_disk(self, root: pathlib.Path) -> None:
        """Wait for the disk of a data root that the operator has put on a separate disk.

        `root` is the disk's mount point, or a symlink to a directory on it.

        Raises:
            errors.EtcdError: as for `await_storage`.
        """
        disk = files.mount_point(root)
        if disk != files.mount_point(STATE_DIR):
            self.await_storage(disk)
        elif files.is_folder(root / "current"):  # The data is on the root disk again.
            with contextlib.suppress(OSError):
                self._mounted.unlink()
        elif (recorded := _read_path(self._mounted)) and root.resolve().is_relative_to(recorded):
            gone = f"`juju remove-unit {self._unit}` if the disk is lost"
            self.await_storage(
                recorded, f"Run `juju exec --unit {self._unit} -- mount {recorded}`, or {gone}"
            )


def _read_path(note: pathlib.Path) -> pathlib.Path | None:
    """Return the path stored in a file, or None if there is none."""
    try:
        return pathlib.Path(files.read(note))
    except (FileNotFoundError, ValueError):
        return None
    except OSError as error:
        raise _read_error(note, error) from error


def _read_error(path: pathlib.Path, error: OSError) -> errors.UnreadableError:
    return errors.UnreadableError(f"{path} cannot be read now: {error.strerror}")


def _write_timers(timers: dict[str, float]) -> None:
    TIMERS_FILE.parent.mkdir(parents=True, exist_ok=True)
    TIMERS_FILE.write_text(json.dumps({**timers, _BOOT_KEY: _boot_time()}))


def _boot_time() -> float:
    """Return the boot time by the wall clock. It changes when that clock is set."""
    return time.time() - time.monotonic()


def _recent_joins() -> list[float]:
    try:
        raw = json.loads(JOINS_FILE.read_text())
    except (OSError, ValueError):
        return []
    now = time.time()  # Times in the future came from a wrong clock, and are dropped.
    return [float(at) for at in raw if now - join_limits.WINDOW < float(at) <= now]
