"""Packages, where the machine works on its own at the same time."""

from __future__ import annotations

import fcntl
import pathlib
import subprocess
import sys

import pytest

import errors
from machine import apt, waiting


class Archive:
    """An archive and the machine's apt, as `charmhelpers` runs it.

    Attributes:
        has: the packages that can be had.
        installed: those that are on the machine.
        ran: what apt was run for.
    """

    def __init__(self, *has: str) -> None:
        self.has = has
        self.installed: set[str] = set()
        self.ran: list[str] = []

    def apt_update(self, fatal: bool = False) -> None:
        assert not fatal, "it would be tried eleven times"
        self.ran.append("update")

    def apt_install(
        self, names: list[str], options: list[str], fatal: bool = False, quiet: bool = False
    ) -> None:
        assert not fatal, "it would be tried eleven times"
        self.ran.append(" ".join(names))
        if set(names) <= {*self.has}:
            self.installed |= {*names}


@pytest.fixture
def archive(monkeypatch: pytest.MonkeyPatch) -> Archive:
    """One that does not answer, and whose lists are here."""
    made = Archive()
    monkeypatch.setattr(apt, "_fetch", lambda: made)
    monkeypatch.setattr(apt, "_installed", lambda name: name in made.installed)
    monkeypatch.setattr(apt, "is_available", lambda _: True)
    monkeypatch.setattr(apt, "_LOCKS", ())
    monkeypatch.setattr(apt, "_finish_interrupted_run", lambda: None)
    apt.update.cache_clear()
    return made


def test_given_an_archive_that_is_away_when_installed_then_apt_is_not_tried_again_and_again(
    archive: Archive,
):
    """The hook would hold the machine up for the better part of an hour."""
    for name in ("etcd-server", "rclone"):
        with pytest.raises(errors.InstallError, match=f"`sudo apt-get install {name}`"):
            apt.install(name)
    assert archive.ran == ["etcd-server", "update", "etcd-server", "rclone"]


def test_given_packages_that_can_be_had_when_installed_then_apt_runs_once(archive: Archive):
    archive.has = ("rclone", "zstd")
    assert apt.install("rclone", "zstd")
    assert archive.ran == ["rclone zstd"]
    assert not apt.install("rclone", "zstd")
    assert archive.ran == ["rclone zstd"]


def test_given_a_machine_that_upgrades_itself_when_installed_then_that_is_waited_for(
    archive: Archive, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    """A new Ubuntu does so for minutes, and apt fails at once where another one has the lists."""
    lock, waited = tmp_path / "lock", []
    lock.touch()
    monkeypatch.setattr(apt, "_LOCKS", (str(lock), str(tmp_path / "none")))
    holds = (
        "import fcntl, sys; file = open(sys.argv[1], 'w'); fcntl.lockf(file, fcntl.LOCK_EX); "
        "print(flush=True); input()"
    )
    other = subprocess.Popen(
        [sys.executable, "-c", holds, lock],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )

    def sleep(seconds: float) -> None:
        waited.append(seconds)
        other.communicate(b"\n")

    assert other.stdout is not None
    other.stdout.readline()
    monkeypatch.setattr(waiting.time, "sleep", sleep)
    archive.has = ("rclone",)
    assert apt.install("rclone")
    assert waited == [1]
    with lock.open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
