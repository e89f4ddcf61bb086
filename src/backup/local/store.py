"""The folder of a unit's local snapshots.

Each snapshot has a numbered subfolder with the same two files as a backup on a remote: the
compressed database and its manifest. A third file has the interval of its schedule. The numbers
give the order. Times and revisions cannot, because a clock or a disk may go back.
"""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
from collections.abc import Sequence

import msgspec

from backup.catalog.manifest import Manifest
from backup.local import policy
from etcd.datadir import root as data_root
from etcd.storage import snapshot_hash
from machine import files, state_file
from machine.state_file import StateFile

ID_PREFIX = "local-"
_MANIFEST = StateFile(
    state_file.DATA_DIR / "local-snapshots/{number}/manifest.json",
    state_file.json_text(Manifest.from_json, Manifest.to_json),
    default=None,
    mode=0o600,
    untrusted=True,
)
_INTERVAL = StateFile(
    state_file.DATA_DIR / "local-snapshots/{number}/interval",
    state_file.TEXT,
    default="",
    mode=0o600,
)
_DEFAULT_INTERVAL = 6 * 3600  # seconds; assumed for a snapshot of an earlier charm revision


class LocalSnapshot(msgspec.Struct, frozen=True):
    """A complete snapshot in the store."""

    folder: pathlib.Path
    manifest: Manifest

    @property
    def id(self) -> str:
        """The ID that operators see, which no backup on a remote can have."""
        return ID_PREFIX + self.manifest.id

    @property
    def path(self) -> pathlib.Path:
        """The compressed database."""
        return self.folder / self.manifest.file

    @property
    def interval(self) -> int:
        """The shortest time between two snapshots, in seconds, when this one was taken."""
        text = _INTERVAL.inside(self.folder).read()
        return int(text) if text.isdecimal() else _DEFAULT_INTERVAL

    def is_intact(self) -> bool:
        """Return whether the file is still as it was stored. This reads all of it."""
        try:
            return snapshot_hash.digest(self.path).sha256 == self.manifest.stored_sha256
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return False

    def update_manifest(self, manifest: Manifest) -> None:
        """Replace the manifest, unless the snapshot has been deleted meanwhile."""
        with contextlib.suppress(FileNotFoundError):
            if self.path.exists():
                _MANIFEST.inside(self.folder).write(manifest)

    def delete(self) -> None:
        """Delete the snapshot. A hook and the keeper may both do so at the same time."""
        with contextlib.suppress(FileNotFoundError):
            self.path.unlink()  # The large file goes first, in case of a crash.
            files.remove(self.folder)


class LocalStore:
    """The local snapshots in a data root. Only the keeper adds to them."""

    def __init__(self, root: pathlib.Path) -> None:
        self.path = root / data_root.LOCAL_SNAPSHOTS

    def read(self) -> list[LocalSnapshot]:
        """Return the complete and readable snapshots, newest first."""
        found: list[LocalSnapshot] = []
        for number in sorted(self._list_numbers(), reverse=True):
            folder = self.path / str(number)
            with contextlib.suppress(OSError, ValueError):
                each = LocalSnapshot(folder, _MANIFEST.inside(folder).load())
                if 0 < each.path.stat().st_size == each.manifest.stored_size:
                    found.append(each)
        return found

    def read_sound(self) -> list[LocalSnapshot]:
        """Return the snapshots that are not known to be damaged, newest first."""
        return [each for each in self.read() if not each.manifest.damage]

    def add(self, manifest: Manifest, stored: pathlib.Path, interval: float) -> LocalSnapshot:
        """Move the file `stored` here, from a work directory of the same data root."""
        part = stored.with_name("local")
        part.mkdir(mode=0o700)
        with stored.rename(part / manifest.file).open("rb") as file:
            os.fchmod(file.fileno(), 0o600)
            os.fsync(file)
        _MANIFEST.inside(part).write(manifest)
        _INTERVAL.inside(part).write(str(int(interval)))
        files.ensure_dir(self.path, 0o700)
        folder = self.path / str(max(self._list_numbers(), default=0) + 1)
        files.rename(part, folder)
        return LocalSnapshot(folder, manifest)

    def delete_expired(self, now: float) -> None:
        """Delete the snapshots that `policy.select_kept` does not keep, and old damaged ones."""
        snapshots = self.read_sound()
        ages = [(now - each.manifest.taken_at, each.interval) for each in snapshots]
        kept = [snapshots[position] for position in policy.select_kept(ages)]
        for each in snapshots:
            if each not in kept:
                each.delete()
        if kept:
            self.delete_older_than(kept[-1])

    def delete_older_than(self, oldest: LocalSnapshot) -> None:
        """Delete everything that was added before `oldest`, including damaged snapshots."""
        for number in self._list_numbers():
            if number < int(oldest.folder.name):
                files.remove(self.path / str(number))

    def make_room(self, missing: int, *, keep: int = 0) -> int:
        """Delete the oldest snapshots if that frees `missing` bytes. Return the bytes freed.

        The newest `keep` sound snapshots stay in any case. Those of the shortest interval go
        first, so that a frequent schedule cannot push out the earlier snapshots on a small disk.
        """
        kept = self.read_sound()[:keep]
        others = [each for each in self.read() if each not in kept]
        others.sort(key=lambda each: each.interval, reverse=True)
        chosen = _select_oldest(others, missing)
        freed = sum(each.manifest.stored_size for each in chosen)
        if freed < missing:
            return 0
        for each in chosen:
            each.delete()
        return freed

    def _list_numbers(self) -> list[int]:
        with contextlib.suppress(OSError):
            return [int(each.name) for each in self.path.iterdir() if each.name.isdecimal()]
        return []


def _select_oldest(newest_first: Sequence[LocalSnapshot], size: int) -> list[LocalSnapshot]:
    """Return the fewest of the oldest snapshots that take `size` bytes, or else all of them."""
    chosen: list[LocalSnapshot] = []
    for each in reversed(newest_first):
        if size <= 0:
            break
        chosen.append(each)
        size -= each.manifest.stored_size
    return chosen
