"""The port through which a restore reads and changes a snapshot's content. See `backup.host`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.catalog import compression
from etcd.changelog import auth, kv_hash, leases, replay
from etcd.changelog.leases import ArchivedLeases, LeasedKeys
from etcd.offline import snapshot
from etcd.storage import bbolt

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Sequence

    from etcd.storage.snapshot_hash import SnapshotHasher


class SnapshotFiles:
    """Snapshots on the local disk. Each method raises the errors of the function that it calls."""

    def decompress(
        self, source: pathlib.Path, target: pathlib.Path, method: str, limit: int
    ) -> SnapshotHasher:
        """Write a stored snapshot to `target`, and return the digest of that file."""
        return compression.decompress(source, target, method, limit)

    def read_revision(self, path: pathlib.Path) -> int:
        """Return a snapshot's newest revision."""
        return snapshot.revision(path)

    def read_keys_without_ttl(self, path: pathlib.Path, revision: int) -> LeasedKeys:
        """Return the keys at a revision whose lease is missing from the snapshot."""
        with bbolt.File(path) as file:
            return LeasedKeys.read(file, revision).without(leases.read_ttls(file))

    def matches_hash(self, path: pathlib.Path, revision: int, compacted: int, value: int) -> bool:
        """Return whether the history from `compacted` to `revision` has this HashKV result."""
        return kv_hash.matches_hash(path, revision, compacted, value)

    def truncate(
        self, path: pathlib.Path, revision: int, find: replay.Leases = lambda _: ArchivedLeases()
    ) -> str:
        """Remove the changes after a revision, and return a warning about guessed TTLs, or ""."""
        return replay.truncate(path, revision, leases=find)

    def roll_forward(
        self,
        path: pathlib.Path,
        segments: Sequence[pathlib.Path],
        revision: int,
        cluster_id: int,
        find: replay.Leases,
    ) -> str:
        """Append archived changes up to a revision, and return the same as `truncate`."""
        return replay.roll_forward(path, segments, revision, cluster_id, leases=find)

    def enable_auth(self, path: pathlib.Path) -> None:
        """Switch authentication on in a snapshot."""
        auth.enable(path)


SNAPSHOTS = SnapshotFiles()
