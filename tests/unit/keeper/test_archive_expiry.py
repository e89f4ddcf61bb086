"""The archive and a standby's documents, through a year in a bucket with a 30-day expiry rule."""

from __future__ import annotations

import functools
import time

import pytest

from backup import keeper_files, keeper_status
from backup.catalog.signing import Keys
from backup.continuity.assessment import Stored, assess
from backup.pitr import archive, index
from backup.pitr.recovery_points import RecoveryPoints
from backup.remote.error_map import Kind, RemoteError
from backup.standby import updates
from backup.standby.credentials import Primary
from backup.standby.documents import Documents
from backup.standby.tracker import SegmentTracker
from cluster.model.role_record import Order, Promotion, RoleRecord
from keeper.archiver.recorder import RecordingUploader
from keeper.backups.retention import ArchivePruner
from keeper.standby.primary import PrimaryLink, UpdatePublisher
from support import keeper_config, memory_store
from support.any_record import replace
from support.memory_store import DAY

pytestmark = pytest.mark.slow

KEYS = Keys().rotated(1.0)


class Bucket(memory_store.Store):
    def __init__(self, rights: str) -> None:
        super().__init__()
        self.now, self.overwrites = time.time(), rights != "create"
        self.locked += [] if rights == "delete" else [""]

    def put_bytes(self, name: str, data: bytes) -> None:
        if self._place + name in self.objects and not self.overwrites:
            raise RemoteError(Kind.READ_ONLY, "overwriting needs the right to delete")
        super().put_bytes(name, data)
        self.times[self._place + name] = time.time()

    def days(self):
        """Yield each day's number, after the rule has run."""
        for day in range(1, 366):
            self.now += DAY
            for name in [n for n in self.objects if self.now - self.times[n] > 30 * DAY]:
                del self.objects[name]
            yield day


@pytest.fixture(params=["delete", "overwrite", "create"])
def bucket(request, monkeypatch, tmp_path) -> Bucket:
    made = Bucket(request.param)
    for clock in ("time", "monotonic"):
        monkeypatch.setattr(time, clock, lambda: made.now)
    monkeypatch.setattr(keeper_files.Storage, "root", lambda _: made)
    monkeypatch.setattr(keeper_files.Storage, "signing_keys", lambda _: KEYS)
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status.json")
    return made


@pytest.fixture
def config(tmp_path):
    made = keeper_config.build(folder=tmp_path, export_fingerprint="export", is_leader=True)
    keeper_config.write_secrets(tmp_path)
    return made


def assert_kept(bucket: Bucket, run_keeper, is_there) -> None:
    """Assert that an object never expires or, if it cannot be overwritten, is put back."""
    run_keeper()
    for day in bucket.days():
        assert is_there() or not bucket.overwrites, day
        run_keeper()
        assert is_there(), day


def test_order_outlives_the_rule(bucket, config):
    order, documents = Order("standby", "far", 1.0), Documents(bucket, "primary", KEYS)
    documents.write_promotion(order)
    role = RoleRecord("primary", Promotion(order, required=True))
    publish = functools.partial(UpdatePublisher().publish, keeper_config.inputs(config, role=role))
    assert_kept(bucket, publish, lambda: documents.read_promotion() == order)


def test_update_outlives_the_rule(bucket, config, tmp_path):
    update = updates.Update(1, "export", KEYS, 10.0, "", (), b"")
    keeper_config.write_secrets(tmp_path, standby_update=update.to_bytes())
    publish = functools.partial(UpdatePublisher().publish, keeper_config.inputs(config))
    folder = bucket.child("here")
    assert_kept(bucket, publish, lambda: updates.download(folder, KEYS))


def test_notice_outlives_the_rule(bucket, config):
    check = functools.partial(
        PrimaryLink(list, stop_etcd=list).check, keeper_config.inputs(config)
    )
    assert_kept(bucket, check, Documents(bucket, "here", KEYS).read_notice)


@pytest.mark.parametrize("retention", [7, 90])
def test_archive_stays_usable_while_its_segments_expire(bucket, config, tmp_path, retention):
    settings = replace(config, archive_retention=retention * DAY)
    recorded, pruner = archive.Archive(bucket, "here"), ArchivePruner(tmp_path / "uploads")
    uploader = RecordingUploader(recorded.remote, tmp_path / "uploads", KEYS)
    tracker, primary = SegmentTracker(), Primary("here", KEYS, 10.0, "export")
    (file := tmp_path / "segment").write_bytes(b"changes")
    base = memory_store.add(bucket, 0, 10, KEYS)
    for day in bucket.days():
        last = 10 * day + 10
        segment = archive.Segment(7, last - 9, last, bucket.now - DAY, bucket.now, "0" * 32)
        uploader.put(file, segment.signed(KEYS, bucket.now).name)
        base = base if day % 5 else memory_store.add(bucket, 0, last, KEYS)
        listing = memory_store.folder(bucket, KEYS).read()
        folder = assess(Stored("here", listing), settings.claimant, 7)
        since = pruner.prune(settings.storage, folder, bucket).restorable_since
        found = RecoveryPoints(listing, recorded.list_segments())
        assert found.windows[-1].last == last
        reach = round((bucket.now - since) / DAY)
        assert min(day, retention, 25) <= reach <= 30
        assert found.plan_rebuild(last - 10 * reach)
        assert index.read(recorded, index.file_name(segment), KEYS)
        for _ in ("by listing", "through the index, which may be out of date"):
            assert tracker.poll(recorded, primary, 7, base)[-1].last == last
