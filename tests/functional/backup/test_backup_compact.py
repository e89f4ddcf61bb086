"""Backups without free pages are smaller, and hold the same data at every revision."""

import os
import time

import pytest
from single_backup import FOLDER, stored, take

from backup import create, verify
from backup.admin import output
from backup.catalog.repository import Catalog
from backup.restore import fetch
from etcd.offline import snapshot
from etcd.server import temporary
from etcd.storage import bbolt_writer
from etcd.storage.bbolt import FormatError
from machine import files
from support import waiting

pytestmark = pytest.mark.slow

KEYS = 300


@pytest.fixture(scope="module")
def worn(etcd) -> int:
    """Fill and compact the database. Return the oldest remaining revision."""
    with etcd.client() as client:
        for _ in range(8):
            for number in range(KEYS):
                client.put(f"/worn/{number}", os.urandom(1500).hex())
        oldest = client.revision() - KEYS // 2
        client.compact(oldest, physical=True)
        for number in range(20):
            client.put(f"/worn/{number}", "later")
        before, deadline = client.status(etcd.endpoint), time.monotonic() + waiting.TIMEOUT
        while before.db_in_use > before.db_size / 3:  # etcd frees compacted pages gradually
            assert time.monotonic() < deadline, before
            time.sleep(0.2)
            before = client.status(etcd.endpoint)
        return oldest


def test_compact_backup_is_small_and_complete(etcd, worn, s3, tmp_path):
    plain = take(etcd, s3, tmp_path)
    manifest = take(etcd, s3, tmp_path, compact=True)
    assert manifest.size < plain.size / 3 and manifest.stored_size < plain.stored_size
    assert manifest.database_size == plain.size == plain.database_size
    shown = output.records(Catalog(s3, FOLDER).read())
    assert {(each["db-size"], each["size"]) for each in shown} == {
        (plain.size, plain.size),
        (plain.size, manifest.size),
    }
    fetched = fetch.fetch(stored(manifest), tmp_path / "got", s3)
    info = snapshot.verify(fetched.path)
    assert info.hashed and info.revision == manifest.revision == plain.revision
    with etcd.client() as client:
        live = client.hash_kv(etcd.endpoint, manifest.revision)
    found = verify.verify_snapshot(fetched.path, tmp_path / "proof", manifest)
    found = verify.compare_hash(fetched.path, found, live)
    assert found.matched is True

    place = tmp_path / "restored"
    place.mkdir()
    config = temporary.make_config("restored", place, token="again")
    peer = config.advertise_peer_urls[0]
    snapshot.restore(fetched.path, config.data_dir, "restored", f"restored={peer}", "again", peer)
    member = temporary.start(config)
    try:
        with member.client() as restored, etcd.client() as client:
            member.await_healthy(restored, lambda: None)
            for revision in (worn + 1, worn + KEYS // 4, manifest.revision):
                theirs = client.hash_kv(etcd.endpoint, revision)
                assert restored.hash_kv(member.endpoint, revision) == theirs
            restored.put("/worn/0", "goes on")
            restored.compact(restored.revision(), physical=True)
            restored.defragment(member.endpoint)
            assert restored.count() == client.count()
    finally:
        member.stop()


def test_unparsable_database_is_backed_up_without_removing_free_pages(
    etcd, s3, tmp_path, monkeypatch
):
    def refuse(*_: object) -> None:
        raise FormatError("it has more buckets than etcd makes")

    monkeypatch.setattr(bbolt_writer, "copy_rows", refuse)
    said: list[str] = []
    manifest = take(etcd, s3, tmp_path, compact=True, say=said.append)
    assert manifest.size == manifest.database_size
    assert any("free pages" in line and "more buckets" in line for line in said)
    assert (
        files.sha256(fetch.fetch(stored(manifest), tmp_path / "got", s3).path) == manifest.sha256
    )


def test_compact_copy_is_discarded_if_its_checksum_differs(etcd, s3, tmp_path, monkeypatch):
    checksums = iter((1, 2))
    monkeypatch.setattr(create.etcd_snapshot, "check_pages", lambda _: next(checksums))
    manifest = take(etcd, s3, tmp_path, compact=True)
    assert manifest.size == manifest.database_size
