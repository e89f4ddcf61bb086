"""Verification of idle clusters, large backups and an archive that changes meanwhile."""

from __future__ import annotations

import hashlib
import time

import pytest

from backup import schedule, worker
from backup.pitr import archive
from backup.remote.error_map import RemoteError
from backup.verify import InconclusiveError, Verification, VerificationError
from etcd.offline import snapshot
from keeper.backups import verifier
from support import keeper_config, memory_store


def test_idle_cluster_archive_stays_verified(store, tmp_path):
    """Otherwise EtcdArchiveNotProven would fire for as long as the cluster is idle."""
    memory_store.add(store, 12, 10)
    before = memory_store.add(store, 1, 30, archive_verified_at=1.0, hash=5)
    newest = memory_store.add(store, 0, 30, hash=5)
    folder = memory_store.folder(store)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0)
    found = verifier.verify_archive(config, store, folder, folder.read(), newest)
    assert found.archive_verified_at and before.archive_verified_at
    assert found in folder.read().manifests


def test_archive_with_gap_is_not_verified(store, tmp_path):
    memory_store.add(store, 12, 10, archive_verified_at=1.0, hash=5)
    newest = memory_store.add(store, 0, 30, hash=6)
    folder = memory_store.folder(store)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0)
    found = verifier.verify_archive(config, store, folder, folder.read(), newest)
    assert found.archive_verified_at is None


def test_timeout_scales_with_backup_size(store, tmp_path, monkeypatch: pytest.MonkeyPatch):
    """Otherwise no large backup is verified, and `recover-total-loss` has nothing to restore."""
    manifest = memory_store.add(store, 0, 30, verified_at=None, size=8 * 10**9)
    given = []
    found = Verification(30, 1, 5, 1, matched=True, seconds=1.0, memory=0)
    monkeypatch.setattr(worker, "_run", lambda *args, **_: given.append(args) or found)
    config = keeper_config.build(folder=tmp_path)
    verifier.verify_backup(config, memory_store.folder(store), manifest)
    ((work, seconds, _),) = given
    least = 6 * manifest.size / snapshot.SLOW_DISK
    assert work.args[-1].seconds > least
    assert seconds > least + manifest.size / 100_000, "a slow download may take a day"


def test_archive_timeout_covers_base_download(store, tmp_path, monkeypatch: pytest.MonkeyPatch):
    now, size = time.time(), 8 * 10**9
    memory_store.add(store, 1, 10, hash=5, size=size)
    newest = memory_store.add(store, 0, 30, hash=6, size=size)
    segment = archive.Segment(7, 11, 30, now - 86400, now, "0" * 32)
    store.child("here/archive").put_bytes(segment.name, b"changes")
    given = []
    monkeypatch.setattr(worker, "_run", lambda *args, **_: given.append(args[1]))
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0, interval=86400.0)
    folder = memory_store.folder(store)
    assert verifier.verify_archive(
        config, store, folder, folder.read(), newest
    ).archive_verified_at
    assert given[0] > 2 * size / schedule.rate_limits(size, config.backups.interval).transfer


def test_deleted_backup_leaves_no_manifest(store, tmp_path, monkeypatch):
    """A manifest without a snapshot would be reported as a problem forever."""
    memory_store.add(store, 1, 10, hash=5)
    newest = memory_store.add(store, 0, 30, hash=6)
    folder = memory_store.folder(store)
    digest = hashlib.sha256(b"changes").hexdigest()[:32]
    segment = archive.Segment(7, 11, 30, 1.0, 2.0, digest)
    store.child("here/archive").put_bytes(segment.name, b"changes")
    listing = folder.read()
    monkeypatch.setattr(worker, "verify_archive", lambda *_: folder.delete(newest))
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0)
    with pytest.raises(RemoteError, match="was deleted during its verification"):
        verifier.verify_archive(config, store, folder, listing, newest)
    assert folder.read().problems == ()


def test_segments_that_expire_during_verification_cause_no_failure(store, tmp_path, monkeypatch):
    """Downloading a large backup takes hours, and pruning continues meanwhile."""
    memory_store.add(store, 1, 10, hash=5)
    newest = memory_store.add(store, 0, 30, hash=6)
    segment = archive.Segment(7, 11, 30, 1.0, 2.0, "0" * 32)
    store.child("here/archive").put_bytes(segment.name, b"changes")

    def fake_verify(*_: object) -> None:
        archive.Archive(store, "here").delete([segment])  # type: ignore[arg-type]
        raise VerificationError("the archive is not what it was")

    monkeypatch.setattr(worker, "verify_archive", fake_verify)
    config = keeper_config.build(folder=tmp_path, archive_interval=10.0)
    folder = memory_store.folder(store)
    with pytest.raises(InconclusiveError, match="archive-retention"):
        verifier.verify_archive(config, store, folder, folder.read(), newest)
