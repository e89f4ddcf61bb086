"""Flushing a file system in the background."""

from __future__ import annotations

import os
import queue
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
