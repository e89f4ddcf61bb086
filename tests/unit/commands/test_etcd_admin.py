"""The commands, arguments and exit codes of etcd-admin."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import shlex
import sys
import types

import pytest
import yaml

import errors
from backup import keeper_files
from backup.admin import operations
from backup.remote import selection
from backup.remote.selection import Choice
from backup.remote.settings import Settings
from cluster.model.view import Unit
from commands import etcd_admin
from commands import operations as commands_operations
from commands.operations import CommandResult
from hook.backups.manager import Backups
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import juju_exec
from support import fake_unit
from tls import store

ROOT = pathlib.Path(__file__).parents[3]
# These write what an operator fetches from outside, or need to know all units' disks.
JUJU_ONLY = {
    "check-authentication",
    "downgrade",
    "finish-rotation",
    "generate-client-certificates",
    "list-client-certificates",
    "package-client-credentials",
    "pause-upgrade",
    "pre-upgrade-check",
    "resume-upgrade",
    "revoke-client-certificate",
    "rotate-ca",
    "upgrade",
}
TWINS = {
    "create-backup": "backup-create",
    "delete-backup": "backup-delete",
    "diff-backup": "backup-diff",
    "list-backups": "backup-list",
    "pin-backup": "backup-pin",
    "unpin-backup": "backup-unpin",
    "verify-backup": "backup-verify",
}
"""Actions whose verb has its words the other way round, as etcdctl has them."""


def verbs(parser: argparse.ArgumentParser, prefix: str = "") -> set[str]:
    found: set[str] = set()
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name, child in action.choices.items():
                found |= verbs(child, f"{prefix}{name}-")
                found |= {f"{prefix}{name}"} if child.get_default("call") else set()
    return found


def test_every_local_action_has_a_command():
    actions = set(yaml.safe_load((ROOT / "actions.yaml").read_text()))
    assert actions >= JUJU_ONLY
    expected = {TWINS.get(name, name) for name in actions - JUJU_ONLY}
    assert verbs(etcd_admin.build_parser()) >= expected


class Nobody:
    """A cluster, or a remote, that answers nothing."""

    def __getattr__(self, name: str) -> None:
        raise errors.UnreachableError(f"nobody answers {name}")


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
        raise errors.UnreachableError("nobody answers")

    config = types.SimpleNamespace(unit="etcd/0", charm_dir="/charm")
    monkeypatch.setattr(etcd_admin, "_keeper_config", lambda: config)
    monkeypatch.setattr(etcd_admin, "_backups", Nobody)
    monkeypatch.setattr(juju_exec, "run_hook", ask)
    monkeypatch.setattr(store, "Store", Nobody)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(AdminConfig, "client", lambda _: contextlib.nullcontext(Nobody()))
    assert etcd_admin.main(typed.split()) == 1
    assert "nobody answers" in capsys.readouterr().err


def test_place_round_trips(tmp_path):
    units = (Unit("etcd/0", peer_url="https://a:2380", member_id=(1 << 63) + 1),)
    place = AdminConfig(("https://127.0.0.1:2379",), 5, "etcd-0", units)
    (tmp_path / "admin.json").write_text(place.to_json())
    assert AdminConfig.read(tmp_path / "admin.json") == place


def test_closed_pipe_is_not_an_error(monkeypatch: pytest.MonkeyPatch, capsys):
    """`etcd-admin history | head` ended in a traceback."""
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    monkeypatch.setattr(
        commands_operations, "certificates", lambda _: CommandResult("x" * 100_000, {})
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
    monkeypatch.setattr(commands_operations, "certificates", interrupted)
    assert etcd_admin.main(["certificates"]) == 130
    assert len(capsys.readouterr().err.splitlines()) == 1


@pytest.mark.parametrize(
    "chosen",
    [
        selection.OFF,
        Choice(selection.State.INVALID, message="Two places for backups: ..."),
        Choice(selection.State.UNREADABLE, message="The secret cannot be read"),
    ],
    ids=lambda each: each.state.value,
)
def test_missing_remote_fails_like_the_action(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path, chosen: Choice
):
    """The keeper may still use the previous remote, which must not be touched."""
    mine = Backups(fake_unit.create(tmp_path), chosen, "here")
    with pytest.raises(operations.BackupError) as refused:
        mine.build_operations()
    (tmp_path / "remote.json").write_text(Settings("", str(tmp_path)).to_json())
    told = dataclasses.replace(mine._keeper_config(), remote=str(tmp_path / "remote.json"))
    told = keeper_files.Config.from_json(told.to_json())
    monkeypatch.setattr(etcd_admin, "_keeper_config", lambda: told)
    with pytest.raises(operations.BackupError) as twin:
        etcd_admin._backups()
    assert str(twin.value) == str(refused.value)


@pytest.mark.parametrize(
    ("text", "told"),
    [
        ('{"endpoints": [], "quota": 1, "member": "etcd-0"}', "etcd-0"),
        ('{"endpoints": [], "units": [5]}', None),
        ('{"endpoints": [], "units": {"a": 1}}', None),
        ("{}", None),
    ],
)
def test_place_reads_old_and_rejects_broken(tmp_path, text, told):
    (tmp_path / "admin.json").write_text(text)
    if told is not None:
        assert AdminConfig.read(tmp_path / "admin.json").member == told
        return
    with pytest.raises(errors.EtcdError, match="as root"):
        AdminConfig.read(tmp_path / "admin.json")


@pytest.mark.parametrize("prefix", ["/app/", "/it's app #2"])
def test_undelete_suggests_exact_revision(monkeypatch: pytest.MonkeyPatch, prefix: str):
    """Ten minutes ago is another moment by then."""
    shown = CommandResult("1 would come back", {"revision": "5"}, {"revision": "5"})
    monkeypatch.setattr(etcd_admin.undelete, "run", lambda *_, **__: shown)
    monkeypatch.setattr(etcd_admin, "_backups", Nobody)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    parser = etcd_admin.build_parser()
    answer = etcd_admin._run_command(parser.parse_args(["undelete", prefix, "--time", "10m"]))
    assert answer.text.endswith(f"`{answer.data['run']}`")
    sudo, command, *words = shlex.split(answer.data["run"])
    asked = parser.parse_args(words)
    assert (sudo, command, asked.prefix) == ("sudo", "etcd-admin", prefix)
    assert (asked.revision, asked.time_text, asked.confirm) == (5, "", True)
    assert etcd_admin._run_command(asked) == shown


@pytest.mark.parametrize("printed", ["", "{", "no JSON\n"])
def test_missing_reply_is_an_error(printed):
    with pytest.raises(operations.BackupError, match="juju debug-log"):
        etcd_admin._parse_reply(printed)


def test_reply_holds_results_or_rejection():
    assert etcd_admin._parse_reply('a warning\n{"results": {"generation": "2"}}\n') == {
        "generation": "2"
    }
    with pytest.raises(operations.BackupError, match="the leader does this"):
        etcd_admin._parse_reply('{"refused": "the leader does this"}\n')


@pytest.mark.parametrize(
    ("typed", "given"),
    [
        ([], {}),
        ([""], {"backup-id": ""}),
        (["latest", "--cluster-name", "old"], {"backup-id": "latest", "cluster-name": "old"}),
        (["--revision", "5"], {"revision": 5}),
    ],
)
def test_restore_sends_only_given_sources(monkeypatch: pytest.MonkeyPatch, typed, given):
    told: dict[str, str] = {}
    answer = '{"results": {"generation": "2", "revision": "5", "message": ""}}'
    config = types.SimpleNamespace(unit="etcd/0", charm_dir="/charm")
    monkeypatch.setattr(etcd_admin, "_keeper_config", lambda: config)
    monkeypatch.setattr(juju_exec, "run_hook", lambda *asked: told.update(asked[2]) or answer)
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(()))
    etcd_admin._run_command(etcd_admin.build_parser().parse_args(["restore", *typed]))
    usual = {"cluster-name": "", "target": "", "skip-backup": False, "allow-missing-hash": False}
    assert json.loads(told[admin_command.REQUEST_VARIABLE]) == {**usual, **given}


def test_restore_timeout_grows_with_file_size(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
):
    """It copies the file and verifies that before it answers, by a disk that may be slow."""
    given: list[float] = []
    answer = '{"results": {"generation": "2", "revision": "5", "message": ""}}'
    config = types.SimpleNamespace(unit="etcd/0", charm_dir="/charm")
    monkeypatch.setattr(etcd_admin, "_keeper_config", lambda: config)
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
    """`history --count -1` ended in a traceback."""
    with pytest.raises(SystemExit):
        etcd_admin.build_parser().parse_args(typed.split())
    assert "etcd-admin" in capsys.readouterr().err
