"""Faults of a disk or of permissions get their own diagnosis."""

from __future__ import annotations

import errno
import os
import pwd
import types

import pytest

from machine import disks, files, procfs, users


@pytest.mark.parametrize(
    ("number", "blocks", "inodes", "cause"),
    [
        (errno.EROFS, 10**6, 0, "is read-only"),
        (errno.EIO, 10**6, 0, "I/O error"),
        (errno.ENOSPC, 10**6, 1000, "no free inodes"),
        pytest.param(errno.ENOSPC, 0, 1000, "is full", id="xfs"),
        pytest.param(errno.ENOSPC, 10**6, 0, "is full", id="btrfs"),
        (errno.ENOENT, 0, 0, "original text"),
    ],
)
def test_error_is_explained(tmp_path, monkeypatch, number, blocks, inodes, cause):
    state = types.SimpleNamespace(
        f_flag=0, f_frsize=4096, f_bavail=blocks, f_files=inodes, f_favail=0
    )
    monkeypatch.setattr(os, "statvfs", lambda _: state)
    assert cause in disks.explain(OSError(number, "original text", str(tmp_path)))


@pytest.mark.parametrize(
    ("number", "cause"),
    [(errno.ENOSPC, "is full"), (errno.EDQUOT, "is full"), (errno.EIO, "failed")],
)
def test_error_without_a_path_is_explained(number, cause):
    assert cause in disks.explain(OSError(number, "original text"))


def test_failed_write_names_its_disk(tmp_path, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="No space") as raised:
        files.write(tmp_path / "record", "text")
    assert procfs.describe_disk(tmp_path) in disks.explain(raised.value)


def test_missing_folder_on_a_good_disk_is_no_problem(tmp_path):
    assert disks.find_problem(tmp_path / "not" / "yet") == ""


def test_closed_folder_is_named(tmp_path, monkeypatch):
    """The users are made up, because whoever runs the test may be `nobody` or have no name."""
    tmp_path.chmod(0o700)
    known = {
        name: types.SimpleNamespace(pw_name=name, pw_uid=os.getuid() + step, pw_gid=os.getgid())
        for step, name in enumerate(("owner", "stranger"))
    }
    monkeypatch.setattr(pwd, "getpwnam", known.__getitem__)
    assert "`sudo chmod a+x /" in users.find_access_problem("stranger", tmp_path)
    assert users.find_access_problem("owner", tmp_path) == ""
    assert users.find_access_problem("no-such-user", tmp_path) == ""
