"""A command in a result selects the same keys after Juju has printed it and bash has read it."""

import os
import subprocess

import pytest
import yaml

from backup.admin.undelete.grouping import Deletes
from backup.admin.undelete.planner import PlanFindings
from backup.admin.undelete.procedure import UndeleteOutcome
from backup.admin.undelete.search import Deletion, FoundDeletion
from commands import etcd_admin
from commands.backups import undelete
from commands.framework import action_base
from machine import untrusted
from minijuju.model import formats

PREFIXES = [
    "/app/", "/" + "a b " * 30, "/a: b", "/a #b", "/it's", '/"a"', "/a\\b", "/$HOME!*", "/`id`",
    "/a\tb", "/a\nb", "/a\x1b[0m", "/a\x7f", "/a\x85", "/a\xa0b", "/a\u2028", "/\ufeff", "/é鍵",
    "/\U0001f511", "/'\\\t", " /a ", "-a", "123", "no", "{a}",
]  # fmt: skip


def read_words(command: str) -> list[str]:
    script = f"printf '%s\\0' {command}"
    done = subprocess.run(["bash", "-c", script], capture_output=True, check=True, timeout=20)
    return os.fsdecode(done.stdout).split("\0")[:-1]


def run_undelete(monkeypatch, prefix: str, format_command, *, confirm: bool):
    earlier = Deletion(Deletes(3, 3, 1, example=prefix.encode() + b"\xff"), 0.0)
    outcome = UndeleteOutcome(
        5, 8, 1, [], {}, {}, PlanFindings(existed=1), can_undo=True,
        found=FoundDeletion(5, earlier=(earlier,), unrestorable=prefix.encode()),
    )  # fmt: skip
    monkeypatch.setattr("backup.admin.undelete.procedure.undelete", lambda *_, **__: outcome)
    request = undelete.UndeleteRequest(prefix, confirm=confirm)
    return undelete.run(None, request, format_command)


def find_commands(printed: str, start: str) -> list[str]:
    lines = (line for line in printed.split("\n") if start in line)
    return [line[line.index(start) :].partition("`")[0] for line in lines]


@pytest.mark.parametrize("prefix", [*PREFIXES, "/a\0b"])
@pytest.mark.parametrize("confirm", [False, True])
def test_command_in_an_action_result_can_be_pasted(monkeypatch, prefix, confirm):
    def in_juju(request):
        return undelete.format_action("etcd/0", request)

    result = run_undelete(monkeypatch, prefix, in_juju, confirm=confirm)
    printed = formats.yaml_text(action_base.format_results(result.as_results()))
    commands = find_commands(printed, "juju run")
    assert len(commands) == 3  # in `earlier`, in `message`, and in `run` or `undo`
    # Unlike PyYAML, Juju's YAML library uses no block for a text with an emoji.
    assert max(printed) <= "\uffff"
    for command in commands:
        *words, last = read_words(command)[4:]
        params = {name: yaml.safe_load(text) for name, text in (w.split("=", 1) for w in words)}
        assert (params["prefix"], last) == (prefix, "--wait=1h")


@pytest.mark.parametrize("prefix", PREFIXES)
def test_command_in_the_output_of_etcd_admin_can_be_pasted(monkeypatch, prefix):
    text = run_undelete(monkeypatch, prefix, undelete.format_admin_command, confirm=True).text
    commands = find_commands(untrusted.printable(text, len(text), lines=True), "sudo etcd-admin")
    parser = etcd_admin.build_parser()
    assert [parser.parse_args(read_words(each)[2:]).prefix for each in commands] == [prefix] * 2


@pytest.mark.parametrize(
    "value",
    [
        "juju run etcd/0 a 'b=\"c: d\"'",
        "`juju run etcd/0 a 'b=c'`",
        f"{'word ' * 14}sudo etcd-admin health",
        f"a line that ends in a space \n{'word ' * 14}juju status etcd",
    ],
)
def test_command_in_any_result_is_printed_unchanged(value):
    printed = formats.yaml_text(action_base.format_results({"any": {"key": value}}))
    assert value.rpartition("\n")[2] in printed
