"""Lists, copies and deletes the archive's segments for the replicator."""

from __future__ import annotations

import contextlib
import logging
import shutil
from typing import TYPE_CHECKING

from backup import keeper_files, schedule
from backup.pitr import index, journal
from backup.pitr.archive import Archive, Segment
from backup.remote import error_map, rclone
from backup.remote.error_map import RemoteError
from keeper.backups import copy_policy
from keeper.backups.copy_policy import Archives
from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Iterable, Sequence

    from keeper.host import Store

log = logging.getLogger("etcd-keeper")


class SegmentCopier:
    """Remembers both archives between rounds. Its methods raise `RemoteError` and `OSError`."""

    def __init__(self, journal_file: pathlib.Path, store: Store) -> None:
        self._store = store
        self._uploads = journal.Reader(journal_file)
        self._recorded = journal.CachedListing()
        self._copied = journal.CachedListing()
        self._target: Archive | None = None  # on the secondary remote
        self._cluster = 0
        self._newest: list[Segment] = []  # of the current cluster, on the secondary remote

    @property
    def reached(self) -> float:
        """The Unix time up to which the secondary remote has the changes, or 0."""
        return max((each.ended for each in self._newest), default=0.0)

    def forget(self) -> None:
        """Make the next `read` list both archives."""
        self._recorded.forget()
        self._copied.forget()

    def read(self, config: keeper_files.Config, remote: rclone.Remote) -> Archives:
        """Return the segments on both remotes. `remote` is the secondary one."""
        keys = config.signing_keys()
        self._take_uploads()
        primary = self._recorded.segments(
            Archive(self._store.primary(config), config.folder, keys=keys)
        )
        self._target = Archive(remote, config.folder, keys=keys)
        return Archives(primary, self._copied.segments(self._target))

    def copy(
        self,
        config: keeper_files.Config,
        cluster_id: int,
        batches: Iterable[Sequence[Segment]],
        have: Iterable[Segment],
    ) -> int:
        """Copy segments, and return how many were intact. `have` are the copies so far."""
        remote = self._store.secondary(config)
        assert remote  # noqa: S101
        copied: list[Segment] = []
        for batch in batches:
            copied += self._copy_batch(config, remote, batch)
        self._copied.add(copied)
        self._cluster = cluster_id
        self._record_newest(config, remote, (*copied, *have))
        return len(copied)

    def copy_new(self, config: keeper_files.Config) -> bool:
        """Copy the archiver's uploads since the last round. Return False if more is needed."""
        new = self._take_uploads()
        if new is None:
            return False
        batches = copy_policy.split_batches(new)
        return self.copy(config, self._cluster, batches, self._newest) == len(new)

    def delete(self, segments: Sequence[Segment]) -> None:
        """Delete copies, and the leftovers of interrupted uploads that `read` has found."""
        assert self._target, "call `read` first"  # noqa: S101
        self._copied.delete(self._target, segments)

    def _take_uploads(self) -> tuple[Segment, ...] | None:
        new = self._uploads.take_new()
        self._recorded.add(new)
        if new is None:
            self._copied.forget()  # Another unit may have been elected meanwhile.
        return new

    def _copy_batch(
        self, config: keeper_files.Config, remote: rclone.Remote, batch: Sequence[Segment]
    ) -> tuple[Segment, ...]:
        size = sum(segment.size for segment in batch)
        pace = schedule.rate_limits(size, config.interval).transfer
        source = Archive(self._store.primary(config).with_rate_limit(pace), config.folder)
        with staging_folder(config, size, "archive segments") as folder:
            if intact := source.download_intact(batch, folder):
                Archive(remote.with_rate_limit(pace), config.folder).upload_all(intact, folder)
        if len(intact) < len(batch):
            self._recorded.forget()  # The others may have been pruned since the listing.
        return intact

    def _record_newest(
        self, config: keeper_files.Config, remote: rclone.Remote, stored: Iterable[Segment]
    ) -> None:
        """Remember the newest copies, and write their index if a standby may follow them."""
        own = {each for each in stored if each.cluster_id == self._cluster}
        before = self._newest
        self._newest = sorted(own, key=lambda each: (each.last, each.ended))[-index.LENGTH :]
        if config.export_fingerprint and self._newest != before:
            content = index.render(self._newest, config.signing_keys())
            try:
                for name in set(map(index.file_name, self._newest)):
                    Archive(remote, config.folder).remote.put_bytes(name, content)
            except RemoteError as error:
                log.debug("Cannot write the archive's index on the secondary remote: %s", error)


@contextlib.contextmanager
def staging_folder(config: keeper_files.Config, size: int, what: str) -> Generator[pathlib.Path]:
    """Provide a temporary folder for `size` bytes, or raise `RemoteError` if they do not fit."""
    folder = config.own_workdir / "copy"
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        if files.space_problem(folder, size):
            message = f"not enough disk space on this unit to copy {what}"
            raise RemoteError(error_map.Kind.FULL, message)
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
