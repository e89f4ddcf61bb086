"""Every command declares its modes, and is refused in the others before it changes anything."""

from __future__ import annotations

import types

import charm_context
import pytest
from ops import testing

from backup import keeper_files
from cluster.model.actions import ACTIONS
from cluster.model.generation import Generation, Source
from cluster.model.mode import Mode, Operation, Stage
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Alarm
from commands import etcd_admin
from commands.framework import registry
from hook.context.local_state import LocalState
from hook.lifecycle.admin_command import AdminConfig
from relations.peer.relation import Peers
from support import fake_host

SERVING = Generation(1, "one", Source.NEW, (), confirmed=True)
RESTORED = Generation(2, "two", Source.BACKUP, ())


def is_refused(action, mode, client=None, **params):
    try:
        registry.check_mode(action, fake_host.create(client, mode=mode), params)
    except registry.ModeError:
        return True
    return False


def test_undeclared_action_cannot_be_registered():
    with pytest.raises(KeyError, match="declare lease-list"):
        registry.action("lease-list")


@pytest.mark.parametrize("action", ["delete-backup", "undelete", "finish-rotation"])
def test_outdated_records_refuse_a_change(action):
    assert is_refused(action, Mode(outdated=True))
    assert not is_refused(action, Mode())


def test_recover_ignores_what_outdated_records_say():
    assert not is_refused("recover", Mode(Stage.PROMOTION, (Operation.RESTORE,), outdated=True))


def test_exactly_the_commands_are_declared():
    commands = {command.action or path for path, command in registry.COMMANDS.items()}
    assert ACTIONS.keys() == commands | set(charm_context.ACTIONS)


def test_takeover_refuses_only_unsafe_actions():
    refused = {name for name in ACTIONS if is_refused(name, Mode(Stage.TAKEOVER))}
    assert refused == {
        *("restore", "recover", "rotate-ca", "defrag", "upgrade", "downgrade"),
        *("pre-upgrade-check", "take-over", "export-credentials", "promote", "reinstate"),
    }


def test_preview_runs_where_the_action_does_not():
    assert is_refused("upgrade", Mode(paused=True), confirm=True)
    assert not is_refused("upgrade", Mode(paused=True), confirm=False)
    assert is_refused("restore", Mode(Stage.REPLACED), dry_run=False)
    assert not is_refused("restore", Mode(Stage.REPLACED), dry_run=True)


def test_etcd_admin_is_guarded(monkeypatch, capsys):
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig((), member="my-etcd-0"))
    keeper_files.update(keeper_files.INPUTS, mode=Mode(Stage.TAKEOVER))
    assert etcd_admin.main(["defrag"]) == 1
    assert "during a takeover" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("operation", "alarm", "refused"),
    [
        (Operation.UPGRADE, "CORRUPT", True),
        (Operation.UPGRADE, "NOSPACE", False),
        (Operation.RESTORE, "NOSPACE", True),
    ],
)
def test_defrag_may_free_a_full_database(operation, alarm, refused):
    client = types.SimpleNamespace(alarms=lambda: [Alarm(1, alarm)])
    assert is_refused("defrag", Mode(operations=(operation,)), client) is refused


@pytest.fixture
def run_action(monkeypatch):
    """Run an action of the real charm with a function that does nothing, given the records."""
    charm_context.fake_three_units(monkeypatch)

    def run(action, params, **records):
        charm_context.fake_action(monkeypatch, lambda *_, **__: {"ran": "yes"})
        for name, record in {"generation": SERVING, **records}.items():
            monkeypatch.setattr(Peers, name, lambda _, record=record: record)
        context = charm_context.context()
        context.run(context.on.action(action, params=params), charm_context.state(leader=True))
        return context.action_results

    return run


@pytest.mark.parametrize("record", ["proposal", "generation"])
@pytest.mark.parametrize(
    ("action", "params"),
    [
        ("delete-backup", {"backup-id": "b"}),
        ("undelete", {"confirm": True}),
        ("restore", {}),
        ("recover", {}),
        ("rotate-ca", {"domain": "peer"}),
    ],
)
def test_action_waits_for_a_restore(run_action, action, params, record):
    with pytest.raises(testing.ActionFailed, match="restore or recovery"):
        run_action(action, params, **{record: RESTORED})


def test_restore_replaces_a_stalled_restore(run_action, monkeypatch):
    monkeypatch.setattr(LocalState, "read_timers", lambda _: {"confirm:2": 1.0})
    assert "aborts a stalled" in run_action("restore", {}, generation=RESTORED)["warning"]


def test_dry_run_says_that_it_aborts_an_upgrade(run_action):
    assert run_action("restore", {"dry-run": True}) == {"ran": "yes"}
    results = run_action("restore", {"dry-run": True}, upgrade=Upgrade(1, "a", "b", generation=1))
    assert "aborts an upgrade" in results["warning"]


def test_etcd_admin_shows_the_warning():
    shown, mode = [], Mode(operations=(Operation.UPGRADE,))
    registry.check_mode(
        "restore", fake_host.create(mode=mode, in_action=False, say=shown.append), {}
    )
    assert "aborts an upgrade" in shown[0]
