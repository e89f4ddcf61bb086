"""The commands, arguments and exit codes of etcd-admin."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import shlex
import sys

import pytest

import errors
from backup import keeper_files
from backup.admin.undelete.planner import PlanFindings
from backup.admin.undelete.procedure import UndeleteOutcome
from backup.remote import selection
from backup.remote.selection import Choice
from cluster.model.unit_record import Unit
from commands import etcd_admin
from commands.framework import admin_host, registry
from commands.framework.result import CommandResult
from commands.security import certificates
from hook.backups.manager import Backups
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import juju_exec
from support import fake_unit, keeper_config, state_files
from support.any_record import replace
from tls import store

SHARED = [
    "alarm-disarm", "alarm-list", "certificates", "compact", "create-backup", "defrag",
    "delete-backup", "diff-backup", "endpoint-status", "endpoints", "health", "history",
    "list-backups", "member-list", "member-remove", "move-leader", "pin-backup", "preview",
    "recover", "report", "restore", "snapshot", "undelete", "unpin-backup", "usage",
    "verify-backup",
]  # fmt: skip
"""The actions that a released etcd-admin offers."""


@pytest.mark.parametrize("action", SHARED)
def test_released_command_still_exists(action):
    assert action in {command.action for command in registry.COMMANDS.values()}


def test_every_command_has_help(capsys):
    for path in registry.COMMANDS:
        assert registry.COMMANDS[path].function.__doc__
        with pytest.raises(SystemExit, match="0"):
            etcd_admin.main([*path.split(), "--help"])
        assert f"usage: etcd-admin {path}" in capsys.readouterr().out


class Unreachable:
    """A cluster or a remote that does not respond."""

    def __getattr__(self, name: str) -> None:
        raise errors.UnreachableError(f"no response {name}")


@pytest.mark.parametrize(
    "typed",
    [
        "health", "member list", "member remove a", "endpoint status", "endpoint health",
        "move-leader", "alarm list", "alarm disarm", "compact 5 --no-physical", "defrag a",
        "backup create --take-over", "backup list", "backup verify", "backup delete a",
        "backup pin a why", "backup unpin a", "backup diff /a --time 5m", "preview --revision 5",
        "history /a", "undelete /a --time 5m --confirm", "restore a --time 5m", "certificates",
        "cluster-health", "backup restore a", "b restore a --wait", "b list", "recover",
        "backup create --force", "members list", "recover --unit etcd/1 --confirm",
    ],
)  # fmt: skip
def test_command_accepts_its_arguments(
    monkeypatch: pytest.MonkeyPatch, typed: str, tmp_path: pathlib.Path, capsys
):
    def ask(*_: object) -> str:
        raise errors.UnreachableError("no response")

    monkeypatch.setattr(admin_host.AdminHost, "backups", lambda _: Unreachable())
    monkeypatch.setattr(juju_exec, "run_hook", ask)
    monkeypatch.setattr(store, "Store", Unreachable)
    monkeypatch.setattr(admin_host.service, "DATA_ROOT", tmp_path)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(AdminConfig, "client", lambda _: contextlib.nullcontext(Unreachable()))
    assert etcd_admin.main(typed.split()) == 1
    assert "no response" in capsys.readouterr().err


def test_config_round_trips(tmp_path):
    units = (Unit("etcd/0", peer_url="https://a:2380", member_id=(1 << 63) + 1),)
    place = AdminConfig(("https://127.0.0.1:2379",), 5, "etcd-0", units)
    (tmp_path / "admin.json").write_text(place.to_json())
    assert admin_command.CONFIG_FILE.inside(tmp_path).load() == place


def test_closed_pipe_is_not_an_error(monkeypatch: pytest.MonkeyPatch, capsys):
    """`etcd-admin history | head` must not print a traceback."""
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(
        certificates, "list_certificates", lambda _: CommandResult("x" * 100_000, {})
    )
    reader, writer = os.pipe()
    os.close(reader)
    with os.fdopen(writer, "w") as left:
        monkeypatch.setattr(sys, "stdout", left)
        assert etcd_admin.main(["certificates"]) == 0
    assert capsys.readouterr().err == ""


def test_interrupt_prints_one_line(monkeypatch: pytest.MonkeyPatch, capsys):
    def interrupted(_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(certificates, "list_certificates", interrupted)
    assert etcd_admin.main(["certificates"]) == 130
    assert len(capsys.readouterr().err.splitlines()) == 1


@pytest.mark.parametrize(
    "chosen",
    [
        selection.OFF,
        Choice(selection.RemoteState.INVALID, message="Two places for backups: ..."),
        Choice(selection.RemoteState.UNREADABLE, message="The secret cannot be read"),
    ],
    ids=lambda each: each.state.value,
)
def test_missing_remote_gives_the_same_error_as_the_action(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path, chosen: Choice
):
    mine = Backups(fake_unit.create(tmp_path), chosen, "here")
    with pytest.raises(errors.BackupError) as refused:
        mine.build_operations().recovery_points()
    config = replace(mine._keeper_config(mine.folder), secrets=str(keeper_files.SECRETS))
    keeper_files.INPUTS.write(keeper_config.inputs(config))
    with pytest.raises(errors.BackupError) as from_admin:
        admin_host.AdminHost(AdminConfig(())).backups().recovery_points()
    assert str(from_admin.value) == str(refused.value)


@pytest.mark.parametrize(
    ("text", "member"),
    [
        ('{"endpoints": [], "quota": 1, "member": "etcd-0"}', "etcd-0"),
        ('{"endpoints": [], "units": [5]}', None),
        ('{"endpoints": [], "units": {"a": 1}}', None),
        ("{}", None),
    ],
)
def test_config_reads_old_format_and_rejects_malformed_file(monkeypatch, tmp_path, text, member):
    state_files.redirect(monkeypatch, tmp_path, admin_command.CONFIG_FILE)
    (tmp_path / "admin.json").write_text(text)
    if member is not None:
        assert AdminConfig.read().member == member
        return
    with pytest.raises(errors.EtcdError, match="as root"):
        AdminConfig.read()


@pytest.mark.parametrize("prefix", ["/app/", "/it's app #2"])
def test_undelete_suggests_exact_revision(monkeypatch: pytest.MonkeyPatch, prefix: str):
    """When the operator confirms, `10m` would select a later point in time."""
    outcome = UndeleteOutcome(5, 8, 1, [], {}, {}, PlanFindings(existed=1))
    monkeypatch.setattr("backup.admin.undelete.procedure.undelete", lambda *_, **__: outcome)
    monkeypatch.setattr(admin_host.AdminHost, "backups", lambda _: Unreachable())
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    parser = etcd_admin.build_parser()
    answer = etcd_admin._run_command(parser.parse_args(["undelete", prefix, "--time", "10m"]))
    assert answer.text.endswith(f"`{answer.data['run']}`")
    sudo, command, *words = shlex.split(answer.data["run"])
    asked = parser.parse_args(words)
    assert (sudo, command, asked.prefix) == ("sudo", "etcd-admin", prefix)
    assert (asked.revision, asked.until, asked.confirm) == (5, 8, True) and "time" not in asked
    assert "run" not in etcd_admin._run_command(asked).data


@pytest.mark.parametrize("printed", ["", "{", "no JSON\n"])
def test_missing_reply_is_an_error(printed):
    with pytest.raises(errors.BackupError, match="juju debug-log"):
        etcd_admin._parse_reply(printed)


def test_reply_holds_results_or_rejection():
    assert etcd_admin._parse_reply('a warning\n{"results": {"generation": "2"}}\n') == {
        "generation": "2"
    }
    with pytest.raises(errors.BackupError, match="the leader does this"):
        etcd_admin._parse_reply('{"refused": "the leader does this"}\n')


@pytest.mark.parametrize(
    ("typed", "given"),
    [
        ([], {}),
        (["", "--revision", "5"], {"revision": 5}),
        (["latest", "--cluster-name", "old"], {"backup-id": "latest", "cluster-name": "old"}),
        (["--revision", "5"], {"revision": 5}),
    ],
)
def test_restore_sends_only_given_sources(monkeypatch: pytest.MonkeyPatch, typed, given):
    sent: dict[str, str] = {}
    answer = '{"results": {"generation": "2", "revision": "5", "message": ""}}'
    monkeypatch.setattr(juju_exec, "run_hook", lambda *asked: sent.update(asked[2]) or answer)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    etcd_admin._run_command(etcd_admin.build_parser().parse_args(["restore", *typed]))
    usual = {"target": "", "skip-backup": False, "allow-empty": False, "allow-missing-hash": False}
    usual["allow-incomplete-log"] = False
    assert json.loads(sent[admin_command.REQUEST_VARIABLE]) == {**usual, **given}


def test_restore_reaches_the_charm_on_a_unit_without_a_keeper(monkeypatch):
    asked = []
    answer = '{"results": {"message": ""}}'
    monkeypatch.setattr(juju_exec, "run_hook", lambda *given: asked.extend(given) or answer)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig((), member="my-staging-4"))
    assert etcd_admin.main(["restore", "--time", "latest", "--dry-run"]) == 0
    assert asked[0] == "my-staging/4" and (asked[1] / "metadata.yaml").exists()


def test_message_keeps_its_lines_but_no_control_characters(capsys):
    admin_host.AdminHost(AdminConfig(())).say("first\nsecond\x1b")
    assert capsys.readouterr().err == "first\nsecond\N{REPLACEMENT CHARACTER}\n"


def test_restore_timeout_grows_with_file_size(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    """The charm copies and verifies the file before it replies, possibly on a slow disk."""
    given: list[float] = []
    answer = '{"results": {"generation": "2", "revision": "5", "message": ""}}'
    monkeypatch.setattr(juju_exec, "run_hook", lambda *asked: given.append(asked[3]) or answer)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    file = tmp_path / "snapshot.db"
    file.touch()
    for size in (0, 8 * 10**9):
        os.truncate(file, size)
        etcd_admin._run_command(
            etcd_admin.build_parser().parse_args(["restore", "--path", str(file)])
        )
    assert given == [600, 600 + 6 * 400]


@pytest.mark.parametrize(
    "typed",
    [
        "history --count -1", "history --count 0", "history --count 1001", "preview --count -1",
        "preview --revision -5", "backup diff --count -1", "undelete /a --revision -1",
        "restore --revision -1", "compact -1", "history \udcff", "undelete \udcff",
        "backup diff \udcff", f"compact {'9' * 30}",
    ],
)  # fmt: skip
def test_invalid_argument_is_rejected(typed, capsys):
    with pytest.raises(SystemExit):
        etcd_admin.build_parser().parse_args(typed.split())
    assert "etcd-admin" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("suggested", "shown"),
    [
        ("recover confirm=true", "sudo etcd-admin recover --confirm"),
        ("recover unit=etcd/1 confirm=true", "sudo etcd-admin recover --unit etcd/1 --confirm"),
        ("restore time=latest dry-run=true", "juju run etcd/0 restore time=latest dry-run=true"),
        ("", None),  # Juju's records were updated. That result has no `disks` either.
    ],
)
def test_recover_passes_on_the_charms_suggestion(monkeypatch, suggested, shown):
    preview = {"disks": {}, "run": f"juju run etcd/0 {suggested}"} if suggested else {}
    monkeypatch.setattr(etcd_admin, "_ask_charm", lambda *_: {"message": "text", **preview})
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    result = etcd_admin._run_command(etcd_admin.build_parser().parse_args(["recover"]))
    assert result.data.get("run") == shown
