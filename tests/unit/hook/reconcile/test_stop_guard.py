"""A departing member stops before its removal, also when several units leave together."""

from __future__ import annotations

import contextlib
import types

import pytest

import errors
from cluster.maintenance import blocking
from cluster.model import steps
from etcd.admin import lease_locks
from etcd.server import service
from hook.reconcile import driver
from unit.cluster.views import etcd, member, unit, view

DOWN = member(1, healthy=False)


@pytest.fixture
def remove(monkeypatch):
    """Return a function that removes etcd/0 while etcd/1 leaves too, and lists what happened."""
    events = []

    @contextlib.contextmanager
    def acquire(*_):
        events.append("lock")
        yield True
        events.append("unlock")

    def run(planned_with, found, error=None):
        units = tuple(unit(n, alive=n > 1) for n in range(5))
        client = types.SimpleNamespace(observe=lambda: etcd(0, *found))
        node = types.SimpleNamespace(
            takeover=None, client=lambda **_: contextlib.nullcontext(client)
        )
        v = view(dying=True, units=units, etcd=etcd(0, *planned_with))
        with (
            contextlib.suppress(errors.EtcdError),
            driver._guard_stop(node, steps.RemoveMember(100), v),
        ):
            if error:
                raise error
            events.append("remove")
        return events

    monkeypatch.setattr(lease_locks, "acquire", acquire)
    monkeypatch.setattr(service, "stop", lambda: events.append("stop"))
    monkeypatch.setattr(service, "start", lambda: events.append("start"))
    return run


@pytest.mark.parametrize("other", [1, DOWN])
def test_member_stops_before_its_removal(remove, other):
    assert remove((0, other, 2, 3, 4), (0, 2, 3, 4)) == ["lock", "stop", "remove", "unlock"]


def test_member_keeps_running_if_its_removal_needs_its_vote(remove):
    assert remove((0, 1, 2), (0, 2)) == ["lock", "remove", "unlock"]


def test_member_stays_if_the_others_lost_quorum_during_the_wait(remove):
    assert remove((0, 1, 2), (0, DOWN, 2)) == ["lock"]


def test_member_starts_again_if_its_removal_fails(remove):
    assert remove((0, 1, 2), (0, 1, 2), errors.EtcdError("no")) == ["lock", "stop", "start"]


def test_member_that_was_unhealthy_still_takes_the_lock(remove):
    """It may have recovered since, and a keeper may then stop another member."""
    sick = member(0, healthy=False)
    assert remove((sick, 1, 2), (0, 1, 2)) == ["lock", "remove", "unlock"]
    large = [member(n, size=2 * blocking.SMALL_DATABASE) for n in (1, 2)]
    assert driver._needs_stop_lock(steps.Restart(""), view(etcd=etcd(0, sick, *large)), sick)


def test_unhealthy_member_needs_no_lock_in_a_degraded_cluster(remove):
    sick = member(0, healthy=False)
    assert remove((sick, DOWN, 2, 3, 4), ()) == ["remove"]
