"""Installing packages when the archive is down or another program is using apt."""

from __future__ import annotations

import fcntl
import pathlib
import subprocess
import sys

import pytest

import errors
from machine import apt, waiting


class Archive:
    """A fake of the package archive and of the apt functions in `charmhelpers`.

    Attributes:
        available: the packages that can be downloaded.
        installed: the packages on the machine.
        ran: one entry for each run of apt.
    """

    def __init__(self, *available: str) -> None:
        self.available = available
        self.installed: set[str] = set()
        self.ran: list[str] = []

    def apt_update(self, fatal: bool = False) -> None:
        assert not fatal, "with fatal=True, charmhelpers tries eleven times"
        self.ran.append("update")

    def apt_install(
        self, names: list[str], options: list[str], fatal: bool = False, quiet: bool = False
    ) -> None:
        assert not fatal, "with fatal=True, charmhelpers tries eleven times"
        self.ran.append(" ".join(names))
        if set(names) <= {*self.available}:
            self.installed |= {*names}


@pytest.fixture
def archive(monkeypatch: pytest.MonkeyPatch) -> Archive:
    """Return an archive that is down, although the machine has its package lists."""
    fake = Archive()
    monkeypatch.setattr(apt, "_fetch", lambda: fake)
    monkeypatch.setattr(apt, "is_installed", lambda name: name in fake.installed)
    monkeypatch.setattr(apt, "is_available", lambda _: True)
    monkeypatch.setattr(apt, "_LOCKS", ())
    monkeypatch.setattr(apt, "_finish_interrupted_run", lambda: None)
    apt.update.cache_clear()
    return fake


def test_unreachable_package_archive_limits_retries(archive: Archive):
    """With the retries of `charmhelpers`, the hook would block the machine for most of an hour."""
    for name in ("etcd-server", "rclone"):
        with pytest.raises(errors.InstallError, match=f"`sudo apt-get install {name}`"):
            apt.install(name)
    assert archive.ran == ["etcd-server", "update", "etcd-server", "rclone"]


def test_available_packages_need_one_apt_run(archive: Archive):
    archive.available = ("rclone", "zstd")
    assert apt.install("rclone", "zstd")
    assert archive.ran == ["rclone zstd"]
    assert not apt.install("rclone", "zstd")
    assert archive.ran == ["rclone zstd"]


def test_install_waits_for_the_apt_lock(
    archive: Archive, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    """A new Ubuntu machine upgrades itself for minutes, and apt fails if the lists are locked."""
    lock, waited = tmp_path / "lock", []
    lock.touch()
    monkeypatch.setattr(apt, "_LOCKS", (str(lock), str(tmp_path / "none")))
    hold_lock = (
        "import fcntl, sys; file = open(sys.argv[1], 'w'); fcntl.lockf(file, fcntl.LOCK_EX); "
        "print(flush=True); input()"
    )
    other = subprocess.Popen(
        [sys.executable, "-c", hold_lock, lock],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )

    def sleep(seconds: float) -> None:
        waited.append(seconds)
        other.communicate(b"\n")

    assert other.stdout is not None
    other.stdout.readline()
    monkeypatch.setattr(waiting.time, "sleep", sleep)
    archive.available = ("rclone",)
    assert apt.install("rclone")
    assert waited == [1]
    with lock.open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
