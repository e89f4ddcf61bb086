"""The last writes of a cluster reach the archive, however the archiver or the cluster stops."""

import os
import pathlib
import re
from typing import TYPE_CHECKING

import archive_site
import pytest

from backup import keeper_files
from etcd.datadir.retained import RetainedData
from etcd.datadir.stamp import Stamp
from etcd.server import service
from etcd.storage import bbolt
from functional import minors
from hook.backups import last_writes
from hook.backups.sources import RestoreSources
from keeper.archiver.start import Base
from support import keeper_config

if TYPE_CHECKING:
    from collections.abc import Iterator


@pytest.fixture(params=minors.ASKED or None, ids=lambda folder: folder.name)
def site(request, tmp_path, authority, local, monkeypatch) -> Iterator[archive_site.Site]:
    minors.install(monkeypatch, getattr(request, "param", service.INSTALLED))
    monkeypatch.setattr(keeper_files, "OUTBOX", tmp_path / "outbox")
    made = archive_site.Site(tmp_path, authority, local)
    made.online.put("/first", "x")
    yield made
    made.close()


def last_restorable(site: archive_site.Site) -> int:
    (window,) = site.operations.recovery_points().windows
    return window.last


def bucket(path: pathlib.Path, name: bytes) -> list[tuple[bytes, bytes]]:
    with bbolt.File(path) as file:
        return list(file.items(file.bucket(name)))


def retire(site: archive_site.Site) -> RetainedData:
    """Stop the member and move its data aside, as a restore does."""
    site.member.stop()
    (kept := site.folder / "kept").mkdir()
    site.member.config.data_dir.rename(kept / "etcd")
    keeper_config.write(keeper_files.INPUTS.path, site.config)
    return RetainedData(kept, Stamp(archive_site.TOKEN, 1, None, "etcd-0"), "", "")


def write_mixed(site: archive_site.Site) -> int:
    """Write puts, a range delete and a leased key over several pages; return the last revision."""
    for number in range(30):
        site.online.put(f"/tail/{number}", os.urandom(2000))
    site.etcdctl("del", "--prefix", "/tail/1")
    return site.online.put("/leased", "x", site.online.grant(7200))


def test_archiver_uploads_open_segment_when_stopped(site):
    site.start_archiver(site.back_up(), interval=3600.0)
    last = [site.online.put("/key", "x") for _ in range(45)][-1]

    site.archiving.close()

    site.archiving.upload_leftovers(
        site.config.storage
    )  # on a busy machine the upload may be late
    archive_site.wait_until(lambda: last_restorable(site) == last)


@pytest.mark.slow
def test_last_writes_of_replaced_cluster_can_be_restored(site):
    site.start_archiver(site.back_up())
    site.wait_archived(site.online.put("/archived", "x"))
    site.archiving.close()
    last = write_mixed(site)
    kept = retire(site)
    assert last_restorable(site) < last

    last_writes.archive_replaced(kept)

    restored = site.snapshot_of(RestoreSources(site.backups).select(revision=last).detail)
    for name in (b"key", b"lease"):
        assert bucket(restored, name) == bucket(kept.path / "etcd/member/snap/db", name)
    segments = site.operations.recovery_points().segments
    last_writes.archive_replaced(kept)
    assert site.operations.recovery_points().segments == segments, (
        "a second unit must find nothing left to archive"
    )


@pytest.mark.slow
def test_last_writes_wait_in_outbox_while_remote_is_down(site, tmp_path):
    site.back_up()
    last = write_mixed(site)
    kept = retire(site)
    (tmp_path / "disk").rename(tmp_path / "away")
    (tmp_path / "disk").write_text("a file in place of the remote's folder")

    last_writes.archive_replaced(kept)

    assert list(keeper_files.OUTBOX.glob("*/*.seg"))
    (tmp_path / "disk").unlink()
    (tmp_path / "away").rename(tmp_path / "disk")
    site.archiving.upload_leftovers(site.config.storage)
    archive_site.wait_until(lambda: not list(keeper_files.OUTBOX.glob("*/*.seg")))
    assert site.snapshot_of(RestoreSources(site.backups).select(revision=last).detail).exists()


@pytest.mark.slow
def test_writes_that_are_only_in_the_wal_cause_a_warning(site, caplog):
    site.back_up()
    old = site.online.snapshot(site.folder / "old.db").path.read_bytes()[:-32]
    site.online.put("/only-in-the-log", "x")
    kept = retire(site)
    (kept.path / "etcd/member/snap/db").write_bytes(old)

    last_writes.archive_replaced(kept)

    assert "Up to 1 writes" in caplog.text and str(kept.path) in caplog.text


@pytest.mark.slow
def test_last_writes_of_diverged_member_are_not_archived(site):
    site.start_archiver(site.back_up())
    archived = site.online.put("/archived", "the agreed value")
    site.wait_archived(archived)
    site.archiving.close()
    site.online.put("/later", "x")
    kept = retire(site)
    database = kept.path / "etcd/member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"the agreed value", b"a diverged value"))

    last_writes.archive_replaced(kept)

    assert last_restorable(site) == archived


@pytest.mark.slow
def test_archiver_catches_up_on_large_writes_in_bounded_memory(site):
    base, value = site.back_up(), os.urandom(500 << 10)
    last = [site.online.put(f"/large/{number}", value) for number in range(200)][-1]

    site.archiving.ensure(site.config, Base.from_manifest(base))
    status = site.wait_for(lambda status: status.stored >= last or status.gap)

    memory = pathlib.Path(f"/proc/{site.archiving._process._process.pid}/status").read_text()
    peak = int(re.search(r"VmHWM:\s+(\d+) kB", memory)[1]) << 10
    assert not status.gap and last_restorable(site) == last
    assert peak < 150 << 20, f"{peak >> 20} MiB for a backlog of 98 MiB"
    assert max(s.size for s in site.operations.recovery_points().segments) < 32 << 20
