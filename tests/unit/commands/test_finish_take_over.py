"""`finish-take-over` states a loss of fault tolerance, and suggests the safe next step."""

from __future__ import annotations

import types

import pytest

from commands.roles import take_over
from support.any_record import replace
from unit.cluster.takeover.takeover_views import JOINING, during, old
from unit.cluster.views import unit


@pytest.mark.parametrize("confirm", [False, True])
@pytest.mark.parametrize(
    ("members", "units", "missing"),
    [(3, 1, 2), (3, 2, 1), (5, 3, 2), (4, 1, 2), (3, 3, 0), (4, 3, 0), (2, 1, 0), (1, 1, 0)],
)
def test_loss_of_fault_tolerance_is_stated(monkeypatch, confirm, members, units, missing):
    view = during(JOINING, *map(old, range(members)), *range(units))
    view = replace(view, units=tuple(map(unit, range(units))))
    node, committed = types.SimpleNamespace(application="etcd", external_ca=False), []
    monkeypatch.setattr(take_over, "_observe", lambda _: (node, view, None))
    monkeypatch.setattr(take_over, "_check_clients", lambda *_, **__: {})
    monkeypatch.setattr(take_over, "_commit", lambda _, record: committed.append(record))
    results = take_over._finish(None, confirm=confirm, force=False, drop_old_ca=False)
    assert bool(committed) == confirm
    if missing:
        assert f"`juju add-unit etcd -n {missing}`" in results["warning"]
    else:
        assert "warning" not in results


@pytest.mark.parametrize(("name", "classic"), [("etcd2", True), ("cp-2", False)])
def test_classic_members_are_left_to_their_own_units(monkeypatch, name, classic):
    view = during(JOINING, replace(old(0), name=name), 0)
    view = replace(view, units=(unit(0),))
    node = types.SimpleNamespace(application="etcd", external_ca=True)
    monkeypatch.setattr(take_over, "_observe", lambda _: (node, view, None))
    monkeypatch.setattr(take_over, "_check_clients", lambda *_, **__: {})
    results = take_over._finish(None, confirm=False, force=False, drop_old_ca=False)
    assert ("confirm=true" in str(results)) != classic
