"""With `backup-passphrase`, a real rclone and S3 server show callers one readable folder."""

import os
import subprocess

import backup_parts as parts
import pytest
import store_proxy
from proxied_store import reach

from backup.remote import daemon, rclone, settings
from backup.remote.encryption import BLOCK_BYTES, Encryption
from backup.remote.error_map import Kind, RemoteError
from support.any_record import replace

OLD = "the first passphrase"
NEW = "the second pässphrase"
VALUE = b"a value that must stay secret"

pytestmark = pytest.mark.usefixtures("rclone_build")


@pytest.fixture
def stored(s3_server, bucket):
    """Return a function that gives the files in the bucket."""
    return lambda: sorted(
        each for each in (s3_server.folder / bucket).rglob("*") if each.is_file()
    )


@pytest.fixture
def scratch(tmp_path):
    (tmp_path / "scratch").mkdir()
    return tmp_path / "scratch"


def make_older(paths) -> None:
    for path in paths:
        os.utime(path, (path.stat().st_mtime - 60,) * 2)


def failure(call, *arguments) -> RemoteError:
    with pytest.raises(RemoteError) as caught:
        call(*arguments)
    assert OLD not in str(caught.value) and NEW not in str(caught.value)
    return caught.value


@pytest.mark.slow
def test_every_kind_of_upload_is_encrypted(s3, stored, scratch):
    remote = parts.with_passphrase(s3.child('an "odd" name=, too'), NEW)
    sizes = {"empty": 0, "block": BLOCK_BYTES, "more": 2 * BLOCK_BYTES + 1}
    for name, size in sizes.items():
        (scratch / name).write_bytes((VALUE * size)[:size])
    remote.put_bytes("small", VALUE)
    remote.put(scratch / "more", "file")
    remote.child("all").put_all(list(sizes), scratch)
    uploads = daemon.Daemon(remote.settings, scratch)
    try:
        assert uploads.upload("block", "daemon/block")
    finally:
        uploads.close()
    assert {each.name: each.size for each in remote.list()} == {
        **{f"all/{name}": size for name, size in sizes.items()},
        **{"small": len(VALUE), "file": sizes["more"], "daemon/block": BLOCK_BYTES},
    }
    assert remote.get_bytes("daemon/block") == (scratch / "block").read_bytes()
    assert remote.peek("small", 100) == VALUE
    assert len(stored()) == 6 and not any(VALUE in path.read_bytes() for path in stored())


@pytest.mark.slow
@pytest.mark.parametrize("store", ["s3", "local"])
def test_objects_of_every_passphrase_are_read_and_deleted(request, store, scratch):
    clear = request.getfixturevalue(store)
    names = ["a.json", "b.json", "c.json"]
    remote = parts.with_passphrase(clear, NEW, OLD)
    for name, writer in zip(
        names, (clear, parts.with_passphrase(clear, OLD), remote), strict=True
    ):
        writer.put_bytes(name, name.encode())
    listed = remote.list()
    states = [Encryption.CLEAR, Encryption.PREVIOUS, Encryption.CURRENT]
    assert [(each.name, each.encryption) for each in listed] == list(
        zip(names, states, strict=True)
    )
    assert [remote.get_bytes(name).decode() for name in names] == names
    for download in (
        lambda: remote.get_listed(listed, scratch, 100),
        lambda: remote.get_all(names, scratch, 100),
        lambda: [remote.get(name, scratch / name, size=6) for name in names],
    ):
        download()
        assert [path.read_text() for path in sorted(scratch.iterdir())] == names
        for path in scratch.iterdir():
            path.unlink()
    assert remote.delete("b.json") and not remote.delete("b.json")
    remote.delete_all(names)
    assert remote.list() == ()


def test_overwriting_removes_the_clear_text(s3, stored):
    s3.put_bytes("owner.json", VALUE)
    parts.with_passphrase(s3, NEW).put_bytes("owner.json", b"new")
    assert [path.name for path in stored()] == ["owner.json.bin"]


@pytest.mark.slow
def test_newest_counts_if_the_store_refuses_deletes(odd, bucket, stored, scratch):
    odd.refusals = [store_proxy.Refusal("DELETE", 403, "AccessDenied")]
    reach(odd, bucket).put_bytes("owner.json", b"old")
    make_older(stored())
    remote = parts.with_passphrase(reach(odd, bucket), NEW)
    remote.put_bytes("owner.json", b"newer")
    remote.get_listed(listed := remote.list(), scratch, 100)
    assert len(stored()) == 2 and [each.size for each in listed] == [5]
    assert (scratch / "owner.json").read_bytes() == remote.get_bytes("owner.json") == b"newer"


@pytest.mark.slow
def test_wrong_or_missing_passphrase_is_named(s3, scratch):
    parts.with_passphrase(s3, OLD).put_bytes("a", VALUE)
    for remote, word in ((s3, "missing"), (parts.with_passphrase(s3, NEW), "wrong")):
        for error in (
            failure(remote.list),
            failure(remote.get_bytes, "a"),
            failure(remote.get, "a", scratch / "a"),
            failure(remote.get_all, ["a"], scratch, 100),
        ):
            assert error.kind is Kind.PASSPHRASE and f"passphrase is {word}" in str(error)


def test_previous_passphrase_alone_does_not_show_an_old_history(s3, stored):
    old, new = parts.with_passphrase(s3, OLD), parts.with_passphrase(s3, NEW)
    old.put_bytes("a", VALUE)
    make_older(stored())
    new.put_bytes("b", VALUE)
    assert failure(old.list).kind is Kind.PASSPHRASE
    assert [each.is_readable for each in new.list()] == [False, True]


@pytest.mark.slow
@pytest.mark.parametrize("keep", [10, 40, -1], ids=["header", "authenticator", "content"])
def test_damaged_object_hides_no_other(s3, stored, scratch, monkeypatch, keep):
    monkeypatch.setattr(rclone, "_ATTEMPTS", 1)
    remote = parts.with_passphrase(s3, NEW)
    for name in ("a.json", "b.json"):
        remote.put_bytes(name, VALUE)
    stored()[0].write_bytes(stored()[0].read_bytes()[:keep])
    remote.get_listed(remote.list(), scratch, 100)
    assert {path.name: path.read_bytes() for path in scratch.iterdir()} == {"b.json": VALUE}
    assert failure(remote.get, "a.json", scratch / "a", len(VALUE)).kind is Kind.CORRUPT
    assert failure(remote.get_bytes, "a.json").kind is Kind.CORRUPT


@pytest.mark.slow
def test_bucket_with_kms_and_object_lock_accepts_uploads(odd, bucket, scratch):
    """There, an ETag is not the MD5, and each upload must have the header Content-MD5."""
    odd.etags = True
    remote = parts.with_passphrase(reach(odd, bucket), NEW)
    assert remote.check() == ""
    for size in (100, 33 << 20):
        (scratch / "file").write_bytes(bytes(size))
        remote.put(scratch / "file", f"file-{size}")
    assert [each.size for each in remote.list()] == [100, 33 << 20]
    assert all("content-md5" in headers for headers in odd.seen)


@pytest.mark.slow
def test_store_that_hides_missing_objects_accepts_every_upload(odd, bucket, scratch):
    odd.hides_missing = odd.etags = odd.needs_md5 = True
    remote = parts.with_passphrase(reach(odd, bucket).child("folder"), NEW)
    assert remote.check() == ""
    (scratch / "file").write_bytes(VALUE)
    remote.put(scratch / "file", "one/file")
    remote.child("all").put_all(["file"], scratch)
    uploads = daemon.Daemon(remote.settings, scratch)
    try:
        assert uploads.upload("file", "daemon/file")
    finally:
        uploads.close()
    names = ["all/file", "daemon/file", "one/file"]
    assert [each.name for each in remote.list()] == names
    assert [remote.get_bytes(name) for name in names] == [VALUE] * 3
    assert failure(remote.get_bytes, "one/missing").kind is Kind.NOT_FOUND


def own_crypt(s3: rclone.Remote, password: str, options: str = "") -> rclone.Remote:
    """Return the folder `backups` of a hand-written crypt remote."""
    command = [parts.modern_rclone(), "obscure", password]
    obscured = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    section = f"[own]\ntype = crypt\nremote = {s3.location}\npassword = {obscured}{options}\n"
    made = settings.from_config("own:backups", s3.settings.config + section)
    return rclone.Remote(replace(made, ca=s3.settings.ca))


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", ["", "directory_name_encryption = false", "filename_encryption = off"]
)
def test_wrong_password_of_own_crypt_remote_is_named(s3, scratch, options):
    def read(password: str) -> None:
        folder = own_crypt(s3, password, options).child("production/snapshots")
        folder.get_listed(folder.list(), scratch, 100)

    s3.put_bytes("production/snapshots/from-before-it-was-encrypted.json", VALUE)
    right = own_crypt(s3, OLD, options)
    assert right.list() == () and right.check() == ""
    right.put_bytes("production/snapshots/owner.json", VALUE)
    assert failure(read, NEW).kind is Kind.PASSPHRASE
    read(OLD)
    assert (scratch / "owner.json").read_bytes() == VALUE
    assert right.child("staging/snapshots").list() == ()


@pytest.mark.slow
def test_wrong_password_of_own_crypt_remote_fails_the_test(s3, stored):
    own_crypt(s3, OLD).put_bytes("a", VALUE)
    wrong = own_crypt(s3, NEW)
    assert failure(wrong.check).kind is failure(wrong.check_visible).kind is Kind.PASSPHRASE
    both = parts.with_passphrase(own_crypt(s3, OLD), NEW)
    assert both.check() == "" and both.get_bytes("a") == VALUE and len(stored()) == 1
    assert both.find("a").encryption is Encryption.CURRENT
