"""State that a unit keeps on its machine between hooks."""

from __future__ import annotations

import contextlib
import pathlib
import time
from typing import Any

import errors
from cluster.analysis import join_limits
from cluster.model import generation
from cluster.model.view import KnownVoters
from machine import codec, files, state_file
from machine.state_file import Durability, StateFile
from machine.waiting import wait_until

TIMERS_FILE = StateFile(
    files.MEMORY / "since.json",
    state_file.json_value(dict[str, float]),
    default=dict[str, float](),
    durability=Durability.IN_PLACE,
    folder_mode=0o755,
)
DATA_CHECK_FILE = StateFile(
    files.MEMORY / "data-examined",
    state_file.TEXT,
    default="",
)
JOINS_FILE = StateFile(
    files.MEMORY / "joins.json",
    state_file.json_value(list[float]),
    default=list[float](),
    durability=Durability.IN_PLACE,
    folder_mode=0o755,
)
STATE_DIR = state_file.CHARM_DIR
MOUNT_WAIT = 60.0  # seconds
_PATH = state_file.text(pathlib.Path, str)
MISSING_MOUNT_FILE = StateFile(
    files.MEMORY / "missed",
    _PATH,
    default=None,
    folder_mode=0o755,
    strict=True,
    untrusted=True,
)
_BOOT_KEY = "began"
"""The key in `TIMERS_FILE` that holds `_boot_time` at the time of writing."""
_COUNTERS = StateFile(
    STATE_DIR / "{member}.json",
    state_file.json_value(dict[str, Any]),
    default=dict[str, Any](),
    folder_mode=0o755,
    strict=True,
)
_VOTERS = StateFile(
    STATE_DIR / "{member}-voters.json",
    state_file.record(codec.Codec(KnownVoters)),
    default=KnownVoters(),
    folder_mode=0o755,
)
_MOUNTED = StateFile(
    STATE_DIR / "{member}-mounted",
    _PATH,
    default=None,
    folder_mode=0o755,
    strict=True,
    untrusted=True,
)
HUNG_RESTARTS_FILE = StateFile(
    files.MEMORY / "hung-restarts.json",
    state_file.json_value(list[float]),
    default=list[float](),
    folder_mode=0o755,
)
_HUNG_WINDOW = 3600.0  # seconds for which a restart counts


class LocalState:
    """One unit's state on its machine, stored apart from etcd's data.

    Timers and caches are lost at a reboot. Counters and the voter list are kept on the root disk.
    """

    def __init__(self, unit: str):
        self._unit = unit
        member = generation.member_name(unit)
        self._counters = _COUNTERS.inside(STATE_DIR, member=member)
        self._voters = _VOTERS.inside(STATE_DIR, member=member)
        self._mounted = _MOUNTED.inside(STATE_DIR, member=member)

    # Kept in /run, so lost at a reboot.

    def read_timers(self) -> dict[str, float]:
        """Return the start time of each planner timer, in seconds since the epoch.

        The times are corrected for any jump of the wall clock since they were written, as after a
        late NTP sync or a suspend. Otherwise a jump would count as time spent waiting.
        """
        began = _boot_time()
        timers = dict(TIMERS_FILE.read())
        jump = began - timers.pop(_BOOT_KEY, began)
        return {key: value + jump for key, value in timers.items()}

    def update_timers(self, clocks: tuple[str, ...], now: float) -> None:
        """Start the named timers unless they are running already, and delete all others."""
        before = self.read_timers()
        wanted = {clock: min(before.get(clock, now), now) for clock in clocks}
        if wanted != before:
            TIMERS_FILE.write({**wanted, _BOOT_KEY: _boot_time()})

    def cached_data_check(self, key: str) -> bool | None:
        """Return whether the data check cached under `key` found damage, or None if not cached."""
        recorded, _, found = DATA_CHECK_FILE.read().rpartition("\n")
        return found == "broken" if found and recorded == key else None

    def cache_data_check(self, key: str, found: bool) -> None:
        """Cache the result of a data check, so that the next hook need not read all the data."""
        DATA_CHECK_FILE.write(f"{key}\n{'broken' if found else 'whole'}")

    def count_joins(self) -> int:
        """Return the attempts to join in the last hour, since this unit was last a voter."""
        return len(_recent_joins())

    def record_join(self) -> None:
        """Count one attempt to join."""
        JOINS_FILE.write([*_recent_joins(), time.time()])

    def undo_join(self) -> None:
        """Stop counting the last attempt to join, because etcd refused to add the learner."""
        JOINS_FILE.write(_recent_joins()[:-1])

    def clear_joins(self) -> None:
        """Stop counting all attempts to join, because this unit has become a voter."""
        JOINS_FILE.remove()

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
        return dict(self._counters.read())

    def update_counters(self, **numbers: int) -> None:
        """Set counters. Unlike the databag, they survive a hook that is killed."""
        self._counters.write({**self.read_counters(), **numbers})

    def known_voters(self) -> KnownVoters:
        """Return the voters that a quorum last reported to this unit."""
        return self._voters.read()

    def save_known_voters(self, voters: KnownVoters) -> None:
        """Save the voters for use after a loss of quorum, unless the disk is full."""
        if voters != self.known_voters():
            with contextlib.suppress(OSError):
                self._voters.write(voters)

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
        if not files.is_mount(place) and self._mounted.read() != place:
            aside = (files.list_directory(place / name, "") for name in ("prepared", "kept"))
            return place if files.is_folder(place / "current") or any(aside) else None
        wait = 0 if MISSING_MOUNT_FILE.read() == place else MOUNT_WAIT
        if not wait_until(lambda: files.is_mount(place), wait, 0.5):
            with contextlib.suppress(OSError):
                MISSING_MOUNT_FILE.write(place)
            raise errors.DataError(
                f"This unit's storage is not mounted at {place}. Nothing was changed, and "
                f"the charm will retry. {advice}"
            )
        with contextlib.suppress(OSError):
            MISSING_MOUNT_FILE.remove()
            self._mounted.write(place)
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
                self._mounted.remove()
        elif (recorded := self._mounted.read()) and root.resolve().is_relative_to(recorded):
            gone = f"`juju remove-unit {self._unit}` if the disk is lost"
            self.await_storage(
                recorded, f"Run `juju exec --unit {self._unit} -- mount {recorded}`, or {gone}"
            )


def _boot_time() -> float:
    """Return the boot time by the wall clock. It changes when that clock is set."""
    return time.time() - time.monotonic()


def _recent_joins() -> list[float]:
    now = time.time()  # Times in the future came from a wrong clock, and are dropped.
    return [at for at in JOINS_FILE.read() if now - join_limits.WINDOW < at <= now]


def count_hung_restarts() -> int:
    """Return the number of restarts within the last hour."""
    return len(_recent_hung_restarts())


def record_hung_restart() -> None:
    """Count one more restart."""
    HUNG_RESTARTS_FILE.write([*_recent_hung_restarts(), time.monotonic()])


def _recent_hung_restarts() -> list[float]:
    return [at for at in HUNG_RESTARTS_FILE.read() if 0 <= time.monotonic() - at < _HUNG_WINDOW]
