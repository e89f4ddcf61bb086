"""Flushing a file system in the background, and slowing the programs that fill it."""

from __future__ import annotations

import os
import queue
import signal
import sys
import threading
import types

import pytest

from machine import writeback


def test_flushing_repeats_until_the_block_fails(tmp_path, monkeypatch):
    flushed, threads = queue.Queue(), set(threading.enumerate())
    libc = types.SimpleNamespace(syncfs=lambda fd: flushed.put(os.readlink(f"/proc/self/fd/{fd}")))
    monkeypatch.setattr(writeback.ctypes, "CDLL", lambda *_, **__: libc)
    work = tmp_path / "created-later"
    with pytest.raises(KeyError), writeback.flush_steadily(work):
        with pytest.raises(queue.Empty):
            flushed.get(timeout=0.2)
        work.mkdir()
        assert [flushed.get(timeout=60) for _ in range(2)] == [str(work)] * 2
        raise KeyError
    assert set(threading.enumerate()) <= threads


class Disk:
    """A throttle of 100 bytes a second, on a disk and a clock that the test moves."""

    def __init__(self, monkeypatch, folder):
        self.free, self.now, self.events = 10_000, 0.0, []
        clock = types.SimpleNamespace(monotonic=lambda: self.now, sleep=self.sleep)
        monkeypatch.setattr(writeback, "time", clock)
        monkeypatch.setattr(writeback.files, "free_bytes", lambda _: self.free)
        monkeypatch.setattr(os, "killpg", lambda _, how: self.events.append(how))
        self.throttle = writeback.Throttle(folder, 100)

    def sleep(self, seconds):
        self.events.append(round(seconds, 3))
        self.now += seconds
        self.free -= 1000  # by another program

    def write(self, size, seconds):
        self.free, self.now, self.events = self.free - size, self.now + seconds, []
        self.throttle.check(7)
        return self.events


def test_throttle_suspends_only_a_group_that_is_ahead(tmp_path, monkeypatch):
    disk = Disk(monkeypatch, tmp_path)
    assert disk.write(9, 0.1) == disk.write(-5000, 0.1) == disk.write(0, 60) == []
    # Neither the idle minute nor the deleted file is credit for a burst.
    assert disk.write(40, 0.1) == [signal.SIGSTOP, 0.3, signal.SIGCONT]
    assert disk.write(0, 0.1) == []
    assert disk.write(6400, 0.1) == [signal.SIGSTOP, 0.5, signal.SIGCONT]
    assert disk.write(0, 0.1) == []


def test_interrupted_throttle_resumes_the_group(tmp_path, monkeypatch):
    disk = Disk(monkeypatch, tmp_path)
    writeback.time.sleep = lambda _: sys.exit()
    with pytest.raises(SystemExit):
        disk.write(40, 0.1)
    assert disk.events == [signal.SIGSTOP, signal.SIGCONT]


def test_throttle_reads_the_counters_of_btrfs(tmp_path, monkeypatch):
    """Its free space does not change while the writes are still in memory."""
    folder = tmp_path / "00000000-0000-0000-0000-000000000000/allocation/data"
    folder.mkdir(parents=True)

    def count(*values):
        for name, value in zip(writeback._BTRFS_COUNTERS, values, strict=True):
            (folder / name).write_text(f"{value}\n")

    count(0, 0, 500)
    monkeypatch.setattr(writeback, "_BTRFS", tmp_path)
    monkeypatch.setattr(writeback.fcntl, "ioctl", lambda _, __, info: info)
    disk = Disk(monkeypatch, tmp_path)
    count(40, 0, 500)
    assert disk.write(0, 0.1) == [signal.SIGSTOP, 0.3, signal.SIGCONT]
    count(0, 0, 540)
    assert disk.write(40, 0.1) == []  # The commit is not a second write.
