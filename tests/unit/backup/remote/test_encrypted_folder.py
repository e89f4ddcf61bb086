"""What a passphrase does to uploads, listings and deletes, with rclone on a local folder.

The tests on real stores are slow, so `make test` relies on these to notice clear text.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import shutil
import sys

import pytest

from backup.remote import encryption, rclone
from backup.remote import process as remote_process
from backup.remote import settings as remote_settings
from backup.remote.daemon import Daemon, Uploader
from backup.remote.encryption import Encryption
from backup.remote.error_map import Kind, RemoteError
from support.any_record import replace

RCLONE = shutil.which("rclone", path=pathlib.Path(sys.executable).parent) or shutil.which("rclone")
pytestmark = pytest.mark.skipif(not RCLONE, reason="rclone is not installed")

SECRET = b"a value that only clients may read"
OLD, NEW = ("0000000a", "the earlier passphrase"), ("0000000b", "the present passphrase")


@pytest.fixture
def store(tmp_path, monkeypatch) -> pathlib.Path:
    monkeypatch.setattr(remote_process, "find_binary", lambda: pathlib.Path(RCLONE))
    (tmp_path / "store").mkdir()
    return tmp_path / "store"


@pytest.fixture
def segment(tmp_path) -> pathlib.Path:
    (tmp_path / "spool").mkdir()
    (tmp_path / "spool/a.seg").write_bytes(SECRET)
    return tmp_path / "spool/a.seg"


def connect(store: pathlib.Path, *passphrases) -> rclone.Remote:
    """Return the remote with these passphrases, of which the first encrypts."""
    known = encryption.Passphrases(passphrases[0][0], passphrases)
    return rclone.Remote(replace(remote_settings.from_config(str(store), ""), passphrases=known))


def place(store: pathlib.Path, name: str, key: str, at: int = 1000) -> None:
    path = store / encryption.stored_name(name, key)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(bytes(100))
    os.utime(path, (at, at))


def read_all(store: pathlib.Path) -> dict[str, bytes]:
    return {str(p.relative_to(store)): p.read_bytes() for p in store.rglob("*") if p.is_file()}


@pytest.mark.parametrize("is_s3", [False, True])
def test_upload_is_encrypted(store, segment, monkeypatch, is_s3):
    """S3 gets other rclone sections, which work on a folder too."""
    build = encryption.crypt_sections
    monkeypatch.setattr(encryption, "crypt_sections", lambda *a, **_: build(*a, is_s3=is_s3))
    connect(store, NEW).put(segment, "7/a.seg")
    (stored,) = read_all(store).values()
    assert stored.startswith(encryption.MAGIC) and SECRET not in stored


def test_daemon_encrypts_and_its_failed_upload_is_repeated(store, segment):
    remote = connect(store, NEW)
    with contextlib.closing(Uploader(remote)) as uploader:
        uploader._daemon = daemon = Daemon(remote.settings, segment.parent)
        assert daemon.upload(segment.name, "7/a.seg")
        (store / "8").touch()  # Nothing can be stored below a file.
        with pytest.raises(RemoteError):
            uploader.put(segment, "8/a.seg")
    assert SECRET not in read_all(store)[encryption.stored_name("7/a.seg", NEW[0])]
    assert remote.get_bytes("7/a.seg", 1000) == SECRET


def test_daemon_does_not_send_its_own_file_for_one_of_the_same_name(store, segment, tmp_path):
    (tmp_path / segment.name).write_bytes(b"another")
    remote = rclone.Remote(remote_settings.from_config(str(store), ""))
    with contextlib.closing(Uploader(remote)) as uploader:
        uploader._daemon = Daemon(remote.settings, segment.parent)
        uploader.put(tmp_path / segment.name, "a.seg")
    assert read_all(store) == {"a.seg": b"another"}


def test_listing_shows_the_newest_version_and_its_encryption(store):
    for name, key in (("clear", ""), ("old", OLD[0]), ("lost", "0000000c"), ("both", NEW[0])):
        place(store, name, key)
    place(store, "both", OLD[0], at=2000)
    assert {each.name: each.encryption for each in connect(store, NEW, OLD).list()} == {
        "clear": Encryption.CLEAR,
        "old": Encryption.PREVIOUS,
        "lost": Encryption.UNKNOWN,
        "both": Encryption.PREVIOUS,
    }


def test_previous_passphrase_alone_does_not_show_an_old_history(store):
    place(store, "a", OLD[0])
    place(store, "b", NEW[0], at=2000)
    with pytest.raises(RemoteError) as refused:
        connect(store, OLD).list()
    assert refused.value.kind is Kind.PASSPHRASE


def test_wrong_password_of_the_operators_crypt_remote_is_no_empty_folder(store):
    (store / ("a" * 26)).mkdir()
    password = "A" * 40  # in the form that `rclone obscure` prints
    config = f"[own]\ntype = crypt\nremote = {store}\npassword = {password}\n"
    with pytest.raises(RemoteError) as refused:
        rclone.Remote(remote_settings.from_config("own:etcd", config)).list()
    assert refused.value.kind is Kind.PASSPHRASE


@pytest.mark.parametrize("method", ["delete", "delete_all"])
def test_delete_removes_every_version_of_the_object_and_nothing_else(store, method):
    for key in ("", OLD[0], NEW[0]):
        place(store, "7/a*", key)
        place(store, "7/ab", key)
    getattr(connect(store, NEW), method)("7/a*" if method == "delete" else ["7/a*"])
    assert [encryption.read_stored_name(each)[0] for each in read_all(store)] == ["7/ab"] * 3


def test_overwriting_removes_the_clear_text(store):
    place(store, "owner.json", "")
    connect(store, NEW).put_bytes("owner.json", SECRET)
    assert list(read_all(store)) == [encryption.stored_name("owner.json", NEW[0])]


def test_store_that_cannot_be_listed_is_not_empty(store, monkeypatch):
    monkeypatch.setattr(remote_process, "find_binary", lambda: store / "no-rclone")
    with pytest.raises(RemoteError):
        connect(store, NEW).list()
