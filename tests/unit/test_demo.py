"""The demo's background jobs, and the picture of its output."""

from __future__ import annotations

import queue
import sys
from xml.etree import ElementTree

import picture
import pytest
from runner import DemoError, Job, wait_for

SLOW = """\
import signal, time
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    print("started", flush=True)
    time.sleep(60)
except KeyboardInterrupt:
    print("cleaned up")
"""


def test_job_reports_each_line():
    lines = []
    with Job(["sh", "-c", "echo progress >&2; echo result"], lines.append) as job:
        wait_for(job)
    assert lines == ["progress", "result"]
    assert job.last_line == "result"


@pytest.mark.parametrize(
    ("script", "reason"),
    [("echo ERROR no space; echo details; exit 1", "^no space$"), ("exit 3", "code 3")],
)
def test_failed_job_interrupts_the_children_of_the_other(script: str, reason: str):
    lines = queue.SimpleQueue()
    with Job(["sh", "-c", '"$@"; true', "sh", sys.executable, "-c", SLOW], lines.put) as slow:
        assert lines.get(timeout=30) == "started"
        with Job(["sh", "-c", script], print) as failing, pytest.raises(DemoError, match=reason):
            wait_for(slow, failing)
    assert lines.get_nowait() == "cleaned up"


def test_picture_keeps_every_line():
    lines = ["$ get <key> & more", "etcd/0*  active   idle", "$ next", "  indented"]
    drawn = ElementTree.fromstring(picture.draw("\n".join(lines)))
    assert ["".join(text.itertext()) for text in drawn.findall("{*}text")] == lines
