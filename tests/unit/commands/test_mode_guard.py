"""Every command declares its modes, and is refused in the others before it changes anything."""

from __future__ import annotations

import charm_context
import pytest

from cluster.model.mode import Mode, Stage
from cluster.model.role_record import RoleRecord
from cluster.modes import table
from commands import etcd_admin
from commands.framework import registry
from hook.lifecycle.admin_command import AdminConfig
from keeper import mode_file
from support import fake_host


def is_refused(action, mode, **params):
    try:
        registry.check_mode(action, fake_host.create(mode=mode), params)
    except registry.ModeError:
        return True
    return False


def test_table_has_exactly_the_commands():
    commands = {command.action or path for path, command in registry.COMMANDS.items()}
    assert table.ACTIONS.keys() == commands | set(charm_context.ACTIONS)


def test_takeover_refuses_only_unsafe_actions():
    refused = {name for name in table.ACTIONS if is_refused(name, Mode(Stage.TAKEOVER))}
    assert refused == {
        *("restore", "recover", "rotate-ca", "defrag", "upgrade", "downgrade"),
        *("pre-upgrade-check", "take-over", "export-credentials", "promote", "reinstate"),
    }


def test_preview_runs_where_the_action_does_not():
    assert is_refused("upgrade", Mode(paused=True), confirm=True)
    assert not is_refused("upgrade", Mode(paused=True), confirm=False)
    assert is_refused("restore", Mode(Stage.REPLACED), dry_run=False)
    assert not is_refused("restore", Mode(Stage.REPLACED), dry_run=True)


@pytest.mark.parametrize("stage", Stage)
def test_way_out_is_not_refused_too(stage):
    refusals = {table.describe_refusal(name, Mode(stage), "etcd") for name in table.ACTIONS}
    assert refusals - {""}
    for text in refusals:
        action = text.partition("etcd/leader ")[2].partition("`")[0]
        assert not (action and is_refused(action, Mode(stage)))


def test_etcd_admin_is_guarded(monkeypatch, capsys):
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig((), member="my-etcd-0"))
    content = mode_file.Content(Mode(Stage.TAKEOVER), RoleRecord())
    monkeypatch.setattr(mode_file, "read", lambda: content)
    assert etcd_admin.main(["defrag"]) == 1
    assert "my-etcd/leader finish-take-over" in capsys.readouterr().err
