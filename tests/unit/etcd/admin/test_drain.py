"""Requests to take a member out of the load balancer, with real files and locks."""

from __future__ import annotations

import time

import pytest

import errors
from cluster.analysis import routing
from etcd.admin import drain
from machine import files, juju_exec
from support import state_files


@pytest.fixture(autouse=True)
def hooks(monkeypatch, tmp_path) -> list[list[str]]:
    """Return the requests that each triggered hook found. The leader grants them all at once."""
    found: list[list[str]] = []

    def hook() -> None:
        found.append(drain.collect_requests())
        drain.record_answer(found[-1])

    monkeypatch.setattr(files, "MEMORY", tmp_path)
    state_files.redirect(monkeypatch, tmp_path, drain.ANSWER_FILE)
    monkeypatch.setattr(juju_exec, "trigger_hook", hook)
    monkeypatch.setattr(routing, "DRAIN_DELAY", 0.05)
    monkeypatch.setattr(drain, "ANSWER_WAIT", 0.05)
    drain.record_answer([])
    return found


def test_member_is_drained_inside_the_with_block(hooks):
    began = time.monotonic()
    with drain.drained("etcd-1"):
        assert time.monotonic() - began >= routing.DRAIN_DELAY
        assert drain.has_requests()
    assert hooks == [["etcd-1"], []]
    assert not drain.has_requests()


def test_drain_ends_after_an_error(hooks):
    with pytest.raises(OSError, match="from the block"), drain.drained("etcd-1"):
        raise OSError("from the block")
    assert hooks == [["etcd-1"], []]


def test_requests_are_independent(hooks):
    with drain.drained("etcd-1"), drain.drained("etcd-0"):
        pass
    assert hooks == [["etcd-1"], ["etcd-0", "etcd-1"], ["etcd-1"], []]


def test_nothing_happens_without_load_balancer(hooks):
    drain.record_answer(None)
    with drain.drained("etcd-1"):
        assert not drain.has_requests()
    assert hooks == []


def test_drained_operation_runs_even_if_juju_is_down(monkeypatch):
    def fail() -> None:
        raise errors.ToolError("no hook")

    monkeypatch.setattr(juju_exec, "trigger_hook", fail)
    with drain.drained("etcd-1"):
        assert drain.collect_requests() == ["etcd-1"]
    assert drain.has_requests(), "the next update-status must withdraw it"
    assert drain.collect_requests() == []
