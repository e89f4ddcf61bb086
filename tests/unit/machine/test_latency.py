"""The measurements behind `check-machine`, on a real file system and on loopback."""

from __future__ import annotations

import socket
import sys
import time

from machine import files, latency, processes, procfs


def test_sync_measurement_is_bounded_and_leaves_nothing(tmp_path):
    times, error = latency.measure_syncs(tmp_path, 0.2)
    assert error == "" and 1 <= len(times) <= latency.MAX_SYNCS
    assert list(tmp_path.iterdir()) == []


def test_nearly_full_disk_is_left_alone(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "free_bytes", lambda _: 1 << 20)
    times, error = latency.measure_syncs(tmp_path, 1)
    assert times == [] and "1 MiB" in error


def test_unwritable_folder_is_reported(tmp_path):
    assert latency.measure_syncs(tmp_path / "missing", 1) == ([], "No such file or directory")


def test_hung_write_does_not_hold_up_the_caller(tmp_path, monkeypatch):
    code = "import time; print(2.5, flush=True); time.sleep(60)"
    monkeypatch.setattr(processes, "python", lambda *_: [sys.executable, "-S", "-c", code])
    monkeypatch.setattr(latency, "HANG_TIMEOUT", 0.5)
    began = time.monotonic()
    assert "did not finish" in latency.measure_syncs(tmp_path, 0.1)[1]
    assert time.monotonic() - began < 30


def test_round_trip_needs_no_listener():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        assert len(latency.measure_round_trips(*unused.getsockname())) == 9


def fake_mounts(folder, monkeypatch, rows):
    line = "1 1 8:1 / {1} rw shared:1 - {2} {0} rw\n"
    (folder / "mountinfo").write_text("".join(line.format(*row.split()) for row in rows))
    monkeypatch.setattr(procfs, "_MOUNTS", folder / "mountinfo")


def test_disk_is_named_by_its_innermost_mount(tmp_path, monkeypatch):
    rows = ["/dev/a / ext4", "/dev/b /my\\040data xfs", "/dev/c /my\\040database xfs"]
    fake_mounts(tmp_path, monkeypatch, rows)
    assert procfs.describe_disk(tmp_path.parents[-1] / "my data/etcd") == "/dev/b on /my data"


def test_volume_in_memory_is_recognized(tmp_path, monkeypatch):
    rows = ["/dev/a / ext4", "none /a tmpfs", "/dev/b /a/disk xfs", "/dev/zram0 /b ext4"]
    fake_mounts(tmp_path, monkeypatch, rows)
    folders = [tmp_path.parents[-1] / name for name in ("a/etcd", "a/disk/etcd", "b", "c")]
    assert list(map(procfs.is_in_memory, folders)) == [True, False, True, False]
