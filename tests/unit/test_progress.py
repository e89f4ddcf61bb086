"""Progress reports, and how they are shown on a terminal and in Juju."""

from __future__ import annotations

import os
import pty
import queue
import sys
import time
import types

import ops
import pytest

import progress
from commands.framework import progress_bar
from hook.context import progress_file, progress_status
from hook.reconcile import join_progress
from progress import PhaseReport

MIB = 1 << 20


def test_phase_estimates_remaining_time_from_recent_rate():
    now = 0.0
    phase = progress.Phase("Copying", 1000 * MIB, clock=lambda: now)
    assert str(phase.report()) == "Copying: 1s so far"
    now = 10.0
    phase.update(400 * MIB)
    assert str(phase.report()) == "Copying: 400 of 1,000 MiB (40%), about 15s left"
    now = 50.0
    phase.update(440 * MIB)
    assert phase.report().left == 560
    now = 90.0
    assert phase.report().left is None  # stalled
    phase.update(2000 * MIB)
    assert (phase.report().fraction, phase.report().left) == (1, None)


def test_phase_follows_a_file_that_is_renamed(tmp_path):
    path = tmp_path / "part"
    phase = progress.Phase("Downloading", 10, measure=lambda: path.stat().st_size)
    assert phase.report().done is None
    path.write_text("1234")
    assert phase.report().done == 4
    path.unlink()
    assert phase.report().done == 4


def test_reporting_shows_the_innermost_phase():
    seen, ignored = queue.Queue(), []
    with (
        progress.reporting(seen.put, 0.001),
        progress.reporting(ignored.append, 0.001),
        progress.phase("Outer"),
        progress.phase("Inner", 9, "keys") as phase,
    ):
        phase.update(3)
        while (report := seen.get(timeout=30)).done != 3:
            pass
    assert report.figures.startswith("3 of 9 keys (33%)")
    assert ignored == []


def test_display_error_does_not_fail_operation(caplog):
    called = queue.Queue()

    def show(report: PhaseReport) -> None:
        called.put(report)
        raise OSError("closed")

    with progress.reporting(show, 0.001), progress.phase("Working"):
        called.get(timeout=30)
    assert called.empty() and caplog.records


def test_throttle_reports_each_new_phase():
    seen = []
    show = progress.throttle(seen.append, 3600)
    for name in "aabb":
        show(PhaseReport(name))
    assert [each.phase for each in seen] == ["a", "b"]


@pytest.mark.parametrize("columns", [20, 60, 80, 200])
def test_bar_fits_the_terminal(columns):
    line = progress_bar.format_bar(PhaseReport("Saving", 5 * MIB, 10 * MIB, left=3), columns)
    assert len(line) < columns and "Saving" in line
    assert abs(line.count("#") - line.count(".")) <= 1
    assert "#" in line or columns == 20


def test_bar_is_drawn_and_erased_on_a_terminal(monkeypatch):
    screen, terminal = pty.openpty()
    with open(terminal, "w") as stream, monkeypatch.context() as patch:
        patch.setattr(sys, "stderr", stream)
        with progress_bar.reporting(), progress.phase("Saving", 10 * MIB, measure=lambda: MIB):
            drawn = os.read(screen, 1000)
        stream.write("|")
        stream.flush()
        while not drawn.endswith(b"|"):
            drawn += os.read(screen, 1000)
    os.close(screen)
    assert b"[###." in drawn and drawn.endswith(b"\r\x1b[K|")


def test_bar_is_silent_in_a_pipe(capsys):
    with progress_bar.reporting(), progress.phase("Saving"):
        progress_bar.clear()
    assert capsys.readouterr().err == ""


@pytest.mark.parametrize("own", [None, ops.MaintenanceStatus("restoring")])
def test_status_is_restored_after_action(monkeypatch, tmp_path, own):
    monkeypatch.setattr(progress_file.FILE, "path", tmp_path / "progress.json")
    monkeypatch.setattr(progress_status, "_POLL_INTERVAL", 0.001)
    unit, logged = types.SimpleNamespace(status=ops.ActiveStatus("Healthy")), queue.Queue()
    with progress_status.reporting(unit, logged.put):
        with progress.phase("Saving"):
            line = logged.get(timeout=30)
        assert unit.status == ops.ActiveStatus(f"{line}; Healthy")
        assert progress_file.read().phase == "Saving"
        unit.status = own or unit.status
    assert unit.status == (own or ops.ActiveStatus("Healthy"))
    assert progress_file.read() is None


def test_progress_file_expires(monkeypatch, tmp_path):
    monkeypatch.setattr(progress_file.FILE, "path", tmp_path / "progress.json")
    report = PhaseReport("Downloading", 3 << 30, 8 << 30, elapsed=1.5, left=2.5)
    progress_file.write(report)
    assert progress_file.read() == report
    os.utime(progress_file.FILE.path, (0, 0))
    assert progress_file.read() is None


def test_relay_without_report_shows_outer_phase():
    seen = queue.Queue()
    with (
        progress.relay(lambda: PhaseReport("Outer")),
        progress.relay(lambda: None),
        progress.reporting(seen.put, 0.001),
    ):
        assert seen.get(timeout=30).phase == "Outer"


def test_learner_progress_is_read_from_disk(tmp_path):
    assert join_progress.measure(tmp_path, 100 * MIB) is None
    (tmp_path / "member/snap").mkdir(parents=True)
    with (tmp_path / "member/snap/db").open("wb") as file:
        file.truncate(64 * MIB)
    assert join_progress.measure(tmp_path, 100 * MIB).left is None
    with (tmp_path / "member/snap/tmp123").open("wb") as file:
        file.write(os.urandom(MIB))
        os.fsync(file)
    os.utime(tmp_path / "member", (0, time.time() - 1000))
    report = join_progress.measure(tmp_path, 4 * MIB)
    assert (report.fraction, report.left) == (0.25, pytest.approx(3000, rel=0.1))


def test_small_total_is_shown_in_kib():
    assert progress.PhaseReport("Copying", 10_240, 20_480).figures.startswith("10 of 20 KiB (50%)")
