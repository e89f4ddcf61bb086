"""What a unit notes on its machine from one hook to the next."""

from __future__ import annotations

import contextlib
import json
import pathlib
import time

import errors
from cluster.model import generation
from cluster.model.view import KnownVoters
from machine import codec, files

SINCE = files.MEMORY / "since.json"
EXAMINED = files.MEMORY / "data-examined"
"""In `examined`, earlier revisions noted as broken what they had no memory to read."""
JOINS = files.MEMORY / "joins.json"
LOCAL = pathlib.Path("/var/lib/etcd-charm")
JOINS_WITHIN = 3600  # seconds that an attempt to join is counted
MOUNT_WAIT = 60.0  # seconds
MISSED = files.MEMORY / "missed"
"""Names the storage that a hook has waited for in vain: those that follow look once."""
_BEGAN = "began"
"""In `since`, beside the clocks of policy: see `_began`."""


_VOTERS = codec.Codec(KnownVoters)


class Notes:
    """One unit's notes: those in memory end at a reboot, the others outlive its data."""

    def __init__(self, unit: str):
        self._unit = unit
        member = generation.member_name(unit)
        self._numbers = LOCAL / f"{member}.json"
        self._voters = LOCAL / f"{member}-voters.json"
        self._mounted = LOCAL / f"{member}-mounted"

    # In memory.

    def since(self) -> dict[str, float]:
        """When each thing that policy waits for began, wall clock; lost at a reboot.

        By the clock of today: it may have been set since, where the time server came after the
        boot or the machine was suspended, and nobody has waited for so long.
        """
        began = _began()
        try:
            raw = json.loads(SINCE.read_text())
        except (OSError, ValueError):
            return {}
        set_by = began - float(raw.pop(_BEGAN, began))
        return {str(key): float(value) + set_by for key, value in raw.items()}

    def remember(self, clocks: tuple[str, ...], now: float) -> None:
        """Keep the clocks that policy runs, and forget the others."""
        before = self.since()
        wanted = {clock: min(before.get(clock, now), now) for clock in clocks}
        if wanted != before:
            SINCE.parent.mkdir(parents=True, exist_ok=True)
            SINCE.write_text(json.dumps({**wanted, _BEGAN: _began()}))

    def examined(self, looked: str) -> bool | None:
        """What a look at the data found, None when it was no look at just this."""
        try:
            noted, _, found = EXAMINED.read_text().rpartition("\n")
        except (OSError, ValueError):
            return None
        return found == "broken" if noted == looked else None

    def note_examined(self, looked: str, found: bool) -> None:
        """Remember what a look at the data found, so that the next hook need not read it all."""
        files.write(EXAMINED, f"{looked}\n{'broken' if found else 'whole'}")

    def joins(self) -> int:
        """How often this unit was added as a learner in the last hour."""
        return len(_recent_joins())

    def joined(self) -> None:
        """Count one more attempt."""
        JOINS.parent.mkdir(parents=True, exist_ok=True)
        JOINS.write_text(json.dumps([*_recent_joins(), time.time()]))

    def not_joined(self) -> None:
        """Take the last attempt back: etcd refused it, and added nobody."""
        JOINS.write_text(json.dumps(_recent_joins()[:-1]))

    # On the machine's own disk.

    def numbers(self) -> dict[str, int]:
        """What was noted by name: `begun`, `turn_done` and `restarted`, see `views.Unit`.

        Raises:
            errors.UnreadError: it cannot be read now: a unit that forgets what it began may found
                again, and the next note would take the place of this one.
        """
        try:
            return dict(json.loads(self._numbers.read_text()))
        except (FileNotFoundError, ValueError):
            return {}
        except OSError as error:
            raise _unread(self._numbers, error) from error

    def note(self, **numbers: int) -> None:
        """Note some: they outlive a hook that dies before its databag is flushed."""
        files.ensure_dir(LOCAL)
        files.write(self._numbers, json.dumps({**self.numbers(), **numbers}))

    def known_voters(self) -> KnownVoters:
        """The voters that this unit last saw agreed by a quorum."""
        return _VOTERS.read_file(self._voters)

    def keep_known_voters(self, voters: KnownVoters) -> None:
        """Remember it for the day on which no quorum answers; a full disk keeps the one before."""
        if voters != self.known_voters():
            with contextlib.suppress(OSError):
                files.ensure_dir(LOCAL)
                files.write(self._voters, _VOTERS.to_json(voters))

    def storage(self, place: pathlib.Path, way: str = "see `juju storage`") -> pathlib.Path | None:
        """Attached storage that may be used; None where it is no more than an empty directory.

        Juju and LXD may mount it later, at the next boot even: that would hide what was put there.
        After a reboot, hooks may run before it is mounted again: that is no lost disk. The first
        one waits for it; Juju lets no other charm of the machine work meanwhile.

        Args:
            place: where it belongs.
            way: what an operator is to do where it stays away.

        Raises:
            errors.DataError: it was mounted here before, and within bounds is not again.
            errors.UnreadError: whether it was cannot be read now.
        """
        until = time.monotonic() + (0 if _place(MISSED) == place else MOUNT_WAIT)
        while not files.is_mount(place):
            if _place(self._mounted) != place:
                aside = (files.listed(place / name, "") for name in ("prepared", "kept"))
                return place if files.is_folder(place / "current") or any(aside) else None
            if time.monotonic() >= until:
                with contextlib.suppress(OSError):
                    files.ensure_dir(MISSED.parent)
                    files.write(MISSED, str(place))
                raise errors.DataError(
                    f"the storage of this unit is not mounted at {place}, and nothing was done "
                    f"without it: {way}; it is looked for again"
                )
            time.sleep(0.5)
        with contextlib.suppress(OSError):
            MISSED.unlink(missing_ok=True)
            files.ensure_dir(LOCAL)
            files.write(self._mounted, str(place))
        return place

    def await_disk(self, root: pathlib.Path) -> None:
        """Take no data root for empty that an operator has on another disk, mounted late.

        Args:
            root: that disk is mounted there, or this is a link to a directory of it.

        Raises:
            errors.EtcdError: as for `storage`.
        """
        disk = files.disk_of(root)
        if disk != files.disk_of(LOCAL):
            self.storage(disk)
        elif files.is_folder(root / "current"):  # the operator has given that disk up
            with contextlib.suppress(OSError):
                self._mounted.unlink()
        elif (noted := _place(self._mounted)) and root.resolve().is_relative_to(noted):
            gone = f"`juju remove-unit {self._unit}` where that disk is gone"
            self.storage(noted, f"run `juju exec --unit {self._unit} -- mount {noted}`, or {gone}")


def _place(note: pathlib.Path) -> pathlib.Path | None:
    """The place that a note names, None without one."""
    try:
        return pathlib.Path(files.read(note))
    except (FileNotFoundError, ValueError):
        return None
    except OSError as error:
        raise _unread(note, error) from error


def _unread(path: pathlib.Path, error: OSError) -> errors.UnreadError:
    return errors.UnreadError(f"{path} cannot be read now: {error.strerror}")


def _began() -> float:
    """When the machine began to run, by the wall clock: it moves when that one is set."""
    return time.time() - time.monotonic()


def _recent_joins() -> list[float]:
    try:
        raw = json.loads(JOINS.read_text())
    except (OSError, ValueError):
        return []
    now = time.time()  # what lies ahead was noted by a clock that was wrong
    return [float(at) for at in raw if now - JOINS_WITHIN < float(at) <= now]
