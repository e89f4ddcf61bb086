"""What an operator can do with a refusal."""

from __future__ import annotations

import itertools
import re

import charm_context
import pytest
from ops import testing

from cluster.model.actions import ACTIONS
from cluster.model.mode import Mode, Operation, Stage
from cluster.model.unit_record import RestartLock
from cluster.modes import table
from unit.cluster import views

RESUME = "`juju config db paused=false`"
ROLE_CHANGES = ("take-over", "cancel-take-over", "promote", "reinstate")


def refuse(action, mode, **flags):
    return table.describe_refusal(action, mode, "db", **flags)


def list_refusals(stage):
    """Yield each action, a mode of this stage that refuses it, and the message."""
    operations = ((), *((each,) for each in Operation))
    done = ((), *((each,) for each in ROLE_CHANGES))
    for running, earlier, paused in itertools.product(operations, done, (False, True)):
        mode = Mode(stage, running, paused, done=earlier)
        yield from ((action, mode, text) for action in ACTIONS if (text := refuse(action, mode)))


@pytest.mark.parametrize("stage", Stage)
def test_refusal_says_that_nothing_changed_and_why(stage):
    for action, mode, text in list_refusals(stage):
        assert re.fullmatch(r"Nothing was changed, because [^{}\n]{20,}", text), (action, mode)


@pytest.mark.parametrize("stage", Stage)
def test_refusal_advises_ending_only_a_pause_that_exists(stage):
    assert all(mode.paused for _, mode, text in list_refusals(stage) if RESUME in text)


def test_action_that_only_the_pause_stops_says_how_to_end_it():
    paused = Mode(paused=True)
    held = [action for action in ACTIONS if refuse(action, paused) and not refuse(action, Mode())]
    assert held and all(RESUME in refuse(action, paused) for action in held)


@pytest.mark.parametrize("operation", [Operation.UPGRADE, Operation.CA_ROTATION])
def test_refusal_advises_no_wait_for_a_paused_operation(operation):
    assert RESUME in refuse("defrag", Mode(operations=(operation,), paused=True))


@pytest.mark.parametrize("operation", Operation)
def test_waiting_is_advised_only_if_the_action_runs_afterwards(operation):
    for action in ACTIONS:
        if "Try again" in refuse(action, Mode(operations=(operation,))):
            assert operation is not Operation.STALLED_RESTORE, "it does not end by itself"
            assert not refuse(action, Mode()), action


@pytest.mark.parametrize("action", ["restore", "recover"])
@pytest.mark.parametrize(
    ("mode", "way"),
    [
        (Mode(Stage.STANDBY), "promote"),
        (Mode(Stage.REPLACED), "reinstate"),
    ],
)
def test_refused_rescue_names_the_action_that_brings_a_cluster_back(action, mode, way):
    assert f"`juju run db/leader {way}" in refuse(action, mode)


def test_outdated_records_lead_to_an_action_that_runs():
    outdated = Mode(outdated=True)
    texts = {refuse(action, outdated) for action in ACTIONS} - {""}
    assert texts and all("`juju run db/leader recover" in text for text in texts)
    assert not refuse("recover", outdated)


@pytest.mark.parametrize("action", ["take-over", "promote", "reinstate"])
def test_repeated_role_change_is_not_called_a_wrong_application(action):
    assert refuse(action, Mode(done=(action,))) not in ("", refuse(action, Mode()))


@pytest.mark.parametrize("stage", Stage)
def test_refusal_advises_only_a_preview_that_runs(stage):
    for operations in ((), *((each,) for each in Operation)):
        for action in sorted(ACTIONS):
            text = table.describe_refusal(action, Mode(stage, operations), "db")
            assert "finish-take-over" not in text
            for advised in re.findall(r"`juju run db/leader ([^`]+?)(?: --wait=1h)?`", text):
                assert "confirm" in charm_context.ACTIONS[advised]["params"]
                assert not table.describe_refusal(advised, Mode(stage), "db", preview=True)


def test_command_for_the_leader_drops_force(monkeypatch):
    charm_context.fake_three_units(monkeypatch)
    monkeypatch.setattr(table, "describe_refusal", lambda *_, **__: "")
    context, params = charm_context.context(), {"confirm": True, "force": True}
    with pytest.raises(testing.ActionFailed) as failed:
        context.run(context.on.action("promote", params=params), charm_context.state())
    assert failed.value.message.endswith("juju run etcd/leader promote confirm=true --wait=1h")


@pytest.mark.parametrize("action", ["defrag", "upgrade", "downgrade"])
@pytest.mark.parametrize(
    "late",
    [
        views.changed(views.view(), 2, token=None),
        views.changed(views.view(), 2, alive=False),
        views.view(restart_lock=RestartLock("etcd/2", 1)),
    ],
    ids=["join", "removal", "restart"],
)
def test_refusal_names_the_unit_whose_report_is_late(action, late):
    assert "waits for etcd/2." in refuse(action, late.mode)
