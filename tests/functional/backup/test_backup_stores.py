"""Stores with opaque ETags (not MD5 hashes), object lock, refused deletes or a wrong clock."""

from typing import TYPE_CHECKING
from unittest import mock

import backup_parts as parts
import pytest
import store_proxy
from proxied_store import reach

from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import error_map, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.standby.documents import Documents
from keeper.backups import retention
from machine import processes
from support import memory_store

if TYPE_CHECKING:
    import pathlib

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("also_debian_rclone")]


@pytest.mark.parametrize("size", [1000, 40 << 20], ids=["at once", "in parts"])
def test_upload_and_download_work_with_opaque_etags(odd, bucket, tmp_path: pathlib.Path, size):
    odd.etags = True
    far = reach(odd, bucket)
    assert far.check() == ""
    (tmp_path / "file").write_bytes(content := b"0123456789abcdef" * (size // 16))
    far.put(tmp_path / "file", "it")
    far.get("it", tmp_path / "back", size=len(content))
    assert (tmp_path / "back").read_bytes() == content


def test_listed_objects_are_downloaded_with_opaque_etags(odd, bucket, tmp_path: pathlib.Path):
    odd.etags = True
    far = reach(odd, bucket)
    for name in ("a.json", "b.json"):
        far.put_bytes(name, b"{}")
    local = tmp_path / "local"
    local.mkdir()
    far.get_listed(far.list()[1:], local, 1000)
    assert {path.name: path.read_bytes() for path in local.iterdir()} == {"b.json": b"{}"}


def test_uploads_send_md5_for_object_lock(odd, bucket, tmp_path: pathlib.Path):
    far = reach(odd, bucket)
    far.put_bytes("small", b"x")
    (tmp_path / "file").write_bytes(b"y" * 1000)
    far.put(tmp_path / "file", "large")
    assert far.get_bytes("small") == b"x"
    assert len(odd.seen) == 2 and all("content-md5" in headers for headers in odd.seen)


def test_uploads_request_encryption_even_if_the_store_lacks_it(odd, bucket, tmp_path):
    odd.refusals = [store_proxy.Refusal("PUT", 400, "InvalidArgument", "No KMS here")]
    wanted = remote_settings.with_encryption(
        parts.s3_settings(bucket, odd.port, odd.ca), "aws:kms", "arn:aws:kms:eu:1:key/a"
    )
    far = rclone.Remote(wanted)
    with pytest.raises(RemoteError, match="No KMS here"):
        far.put_bytes("small", b"x")
    (tmp_path / "file").write_bytes(b"y" * 1000)
    with pytest.raises(RemoteError, match="No KMS here"):
        far.put(tmp_path / "file", "large")
    assert len(odd.seen) >= 2
    for headers in odd.seen:
        assert headers["x-amz-server-side-encryption"] == "aws:kms"
        key = headers["x-amz-server-side-encryption-aws-kms-key-id"]
        assert key == "arn:aws:kms:eu:1:key/a"


@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        ("AccessDenied", "Access Denied", error_map.Kind.READ_ONLY),
        ("AccessDenied", "protected by object lock", error_map.Kind.LOCKED),
        ("ObjectLocked", "Object is WORM protected", error_map.Kind.LOCKED),
    ],
)
def test_store_that_refuses_deletes_is_usable(odd, bucket, code, message, kind):
    odd.refusals = [store_proxy.Refusal("DELETE", 403, code, message)]
    far = reach(odd, bucket)
    assert code in far.check()
    with pytest.raises(RemoteError) as caught:
        far.delete(next(entry.name for entry in far.list()))
    assert caught.value.kind is kind and caught.value.protected


def test_repeated_upload_to_locked_object_succeeds(odd, bucket, tmp_path: pathlib.Path):
    """Otherwise an archiver that died just after an upload could never continue."""
    far = reach(odd, bucket)
    (tmp_path / "segment").write_bytes(b"changes")
    far.put(tmp_path / "segment", "archive/7/segment")
    odd.refusals = [store_proxy.Refusal("PUT", 403, "AccessDenied", "has a retention policy")]
    far.put(tmp_path / "segment", "archive/7/segment")
    (tmp_path / "segment").write_bytes(b"other changes")
    for name in ("archive/7/segment", "archive/7/another"):
        with pytest.raises(RemoteError, match="retention policy"):
            far.put(tmp_path / "segment", name)


def test_clock_skew_is_reported(odd, bucket):
    words = "The difference between the request time and the current time is too large."
    odd.refusals = [store_proxy.Refusal("PUT", 403, "RequestTimeTooSkewed", words)]
    with pytest.raises(RemoteError, match="clock") as caught:
        reach(odd, bucket).check()
    assert caught.value.kind is error_map.Kind.CLOCK


def old_backups(far: rclone.Remote, folder: pathlib.Path, count: int) -> list[str]:
    """Store backups in the folder `here`. Return their IDs, oldest first."""
    made = [memory_store.manifest(1e9 + 3600 * n, n + 1) for n in range(count)]
    for manifest in made:
        (folder / manifest.file).write_bytes(memory_store.SNAPSHOT)
        (folder / f"{manifest.id}.json").write_text(manifest.to_json())
    folder.chmod(0o755)  # rclone runs as nobody
    far.child("here/snapshots").put_all([path.name for path in folder.glob("*Z-g*")], folder)
    return [manifest.id for manifest in made]


def test_polls_and_deletions_take_one_request_each(odd, bucket):
    far = reach(odd, bucket)
    far.put_bytes("here/index", b"x")
    documents = Documents(far, "here", Keys())
    odd.methods.clear()
    assert len(far.list("here")) == 1
    assert far.peek("here/index", 10) == b"x"
    assert documents.read_promotion() is None
    far.delete_all(["here/index", "here/missing"])
    assert odd.methods == ["GET", "GET", "GET", "DELETE", "DELETE"]
    assert far.list("here") == ()


def test_bulk_delete_starts_few_rclone_processes(odd, bucket, tmp_path: pathlib.Path, monkeypatch):
    far = reach(odd, bucket)
    there = old_backups(far, tmp_path, 40)
    catalog = Catalog(far, "here")
    listing, start = catalog.read(), mock.Mock(wraps=processes.start)
    monkeypatch.setattr(processes, "start", start)
    assert retention.delete_backups(catalog, listing, there[:-1]) == (set(there[:-1]), "")
    assert 0 < start.call_count <= 10
    assert {entry.name.partition(".")[0] for entry in far.list("here/snapshots")} == {there[-1]}


@pytest.mark.parametrize(
    ("message", "is_reported"), [("protected by object lock", False), ("Access Denied", True)]
)
def test_snapshot_is_kept_when_its_manifest_is_locked(
    odd, bucket, tmp_path: pathlib.Path, message, is_reported
):
    far = reach(odd, bucket)
    there = old_backups(far, tmp_path, 8)
    catalog = Catalog(far, "here")
    listing, kept = catalog.read(), f"{there[4]}.json"
    odd.refusals = [store_proxy.Refusal("DELETE", 403, "AccessDenied", message, kept)]
    removed, stays = retention.delete_backups(catalog, listing, there)
    assert (removed, bool(stays)) == (set(there) - {there[4]}, is_reported)
    left = catalog.read()
    assert ([manifest.id for manifest in left.manifests], left.problems) == ([there[4]], ())
