"""Every action in every unit state returns keys that Juju accepts, or fails with a message."""

from __future__ import annotations

import contextlib
import dataclasses
import pathlib
import re
import time
from typing import Any

import charm_context
import pytest
from ops import testing

from backup import archiver_status, keeper_files
from backup.keeper_files import KnownPeers
from cluster.model import generation, view
from cluster.model.generation import (
    Generation,
    Takeover,
    TakeoverPhase,
)
from cluster.model.unit_record import Unit
from cluster.model.view import Alarm, Disk, Member
from cluster.status import messages
from commands import etcd_admin
from commands.framework import action_base
from commands.members import health, member_list
from etcd.admin import membership, old_cluster
from etcd.client import api
from etcd.datadir.root import DataRoot
from etcd.server import service
from hook import run
from hook.backups import fencing
from hook.context.unit import Node
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import juju_exec, latency
from relations.peer import goal_state, schema
from support import fake_host, state_files, strict_options
from support.any_record import replace
from unit.commands.fake_etcd import MEMBERS, RECORD, URLS, Etcd, Situation

KEY = re.compile(r"[a-z0-9](([a-z0-9-.]+)?[a-z0-9])?")  # juju/core/actions
ODDLY_NAMED = (
    Member(20, "https://by.hand:2380", ("https://by.hand:2380",), (URLS[3],), healthy=True),
    Member(21, "By_Hand", ("https://b:2380",), ("https://198.18.0.1:1",)),
    Member(22, "", ("https://c:2380",), learner=True),
)
"""Members whose names are not valid keys of an action's results, and a member without a name."""
ARCHIVED = "the archive's newest changes cannot be restored until the next backup"


def taking_over(phase: TakeoverPhase, answers: bool = True) -> Situation:
    takeover = Takeover(phase, 7, "3.5", URLS[3:])
    record = Generation(
        2, "two", generation.Source.TAKEOVER, (), confirmed=True, takeover=takeover
    )
    return Situation((*MEMBERS, *ODDLY_NAMED[:2]), answers, record=record)


UNREACHABLE = Situation((), None)
NEXT = replace(RECORD, number=3, token="three", confirmed=False)
S = messages.State
SITUATIONS: dict[messages.State, tuple[Situation, ...]] = {
    S.INSTALLING: (Situation((), None, record=None, facts=None), UNREACHABLE),
    S.BOOTSTRAPPING: (Situation((), None, record=None, facts=None),),
    S.AWAITING_DECISION: (Situation((), None, record=None, facts=None),),
    S.JOINING: (
        Situation((*MEMBERS[:2], ODDLY_NAMED[2])),
        Situation((*MEMBERS[:2], ODDLY_NAMED[2]), False),
    ),
    S.RECORD_OUTDATED: (UNREACHABLE,),
    S.AWAITING_REMOTE: (UNREACHABLE,),
    S.HEALTHY: (Situation(),),
    S.DEGRADED: (
        Situation((*MEMBERS, *ODDLY_NAMED)),
        Situation((*MEMBERS[:2], replace(MEMBERS[2], healthy=False))),
        Situation(ODDLY_NAMED, alarms=(Alarm(99, "NOSPACE"),)),
    ),
    S.UPGRADING: (Situation(),),
    S.RESTORING: (Situation(proposal=NEXT), Situation((), None, record=NEXT)),
    S.ROLLED_BACK: (Situation((), None, record=replace(NEXT, source=generation.Source.PREVIOUS)),),
    S.QUORUM_LOST: (
        Situation(answers=False),
        Situation((*MEMBERS, *ODDLY_NAMED), False),
        UNREACHABLE,
    ),
    S.RECOVERING: (
        Situation(answers=False, proposal=replace(NEXT, source=generation.Source.SURVIVOR)),
    ),
    S.NOT_RECOVERED: (UNREACHABLE,),
    S.LEAVING: (Situation(), Situation(answers=False)),
    S.CORRUPT: (Situation(alarms=(Alarm(11, "CORRUPT"),)), Situation((), None, facts=None)),
    S.DIFFERENT: (Situation(answers=False, alarms=(view.UNATTRIBUTED_CORRUPT,)),),
    S.CLOCK: (UNREACHABLE,),
    S.DOWN: (Situation(MEMBERS[1:]), UNREACHABLE),
    S.HUNG: (Situation((replace(MEMBERS[0], healthy=False), *MEMBERS[1:])),),
    S.FENCED: (UNREACHABLE,),
    S.REPLACED: (UNREACHABLE,),
    S.STANDBY: (Situation((), None, record=None, facts=None),),
    S.STANDBY_WAITING: (Situation((), None, record=None, facts=None),),
    S.STANDBY_BLOCKED: (Situation((), None, record=None, facts=None),),
    S.PROMOTION_BLOCKED: (UNREACHABLE,),
    S.STUCK: (Situation(MEMBERS[1:]),),
    S.CONFLICT: (Situation((), None, record=None),),
    S.DATA_LOST: (Situation((), None, facts=None),),
    S.TAKEOVER: (taking_over(TakeoverPhase.REMOVING),),
    S.TAKEOVER_BLOCKED: (taking_over(TakeoverPhase.JOINING, False),),
    S.TAKEOVER_SERVING: (taking_over(TakeoverPhase.JOINING),),
}


def observed(found: Situation) -> view.View:
    """Return the planner's view. The real `run.observe` would write to this machine's /etc."""
    etcd = view.Etcd(members=found.members if found.answers else None)
    units = tuple(Unit(f"etcd/{number}") for number in range(3))
    records = found.record, found.proposal
    return view.View("etcd/0", True, 0.0, True, False, 3, units, *records, Disk(), etcd, "fresh")


@pytest.fixture
def enter(monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path):
    """Put the unit into a situation."""

    # `ops.testing` does not support parameters with several types, such as common-name.
    monkeypatch.setenv("SCENARIO_SKIP_CONSISTENCY_CHECKS", "1")

    def put(found: Situation) -> None:
        goals = {f"etcd/{number}": "active" for number in range(3)}
        monkeypatch.setattr(goal_state, "goal_state", lambda: goals)
        monkeypatch.setattr(goal_state, "read_unjoined_databag", lambda *_: {})
        monkeypatch.setattr(juju_exec, "schedule_hook", lambda *_: None)
        monkeypatch.setattr(api, "_retry_while_unstable", lambda attempt, _: attempt())
        monkeypatch.setattr(service, "DATA_ROOT", tmp_path / "data")
        monkeypatch.setattr(admin_command, "ensure", lambda *_: False)
        monkeypatch.setattr(
            DataRoot, "inspect_disk", lambda *_, **__: Disk("two", facts=found.facts)
        )
        named = {url: m.name or "a new member" for m in found.members for url in m.peer_urls}
        known = KnownPeers("/", "/", named, {})
        keeper_files.update(keeper_files.INPUTS, peers=known)
        monkeypatch.setattr(
            fencing, "query_generations", lambda *_: dict.fromkeys(list(named)[:1])
        )
        monkeypatch.setattr(run, "observe", lambda _, node: (node, observed(found), None))
        monkeypatch.setattr(old_cluster, "SAMPLE_SECONDS", 0.0)
        monkeypatch.setattr(latency, "measure_syncs", lambda *_: ([1.0, 2.0], ""))
        if found.record is None:
            return  # Without a generation, the real `Node.client` raises an error.
        monkeypatch.setattr(Node, "client", lambda *_, **__: contextlib.nullcontext(Etcd(found)))

    return put


def juju_state(found: Situation) -> testing.State:
    """Return the unit's state in Juju. The unit is the leader, so it may run every action."""
    bag = {
        name: schema.encode_generation(record)
        for name, record in (("generation", found.record), ("proposal", found.proposal))
        if record
    }
    relation = testing.PeerRelation("cluster", peers_data={1: {}, 2: {}}, local_app_data=bag)
    return testing.State(leader=True, relations={relation}, model=testing.Model(name="m"))


def keys(results: dict[str, Any], prefix: str = "") -> list[str]:
    found: list[str] = []
    for key, value in results.items():
        found.append(prefix + key)
        if isinstance(value, dict):
            found += keys(value)
        else:
            assert isinstance(value, str), (key, value)
    return found


def params(action: str, folder: pathlib.Path) -> list[dict[str, Any]]:
    """Return the sets of parameters to run an action with, each including Juju's defaults."""
    defaults = {
        name: schema["default"]
        for name, schema in charm_context.ACTIONS[action].get("params", {}).items()
        if "default" in schema
    }
    required = dict.fromkeys(charm_context.ACTIONS[action].get("required", ()), "b")
    given: list[dict[str, Any]] = {
        "snapshot": [{"target": str(folder)}],
        "member-remove": [
            {"member": 11},
            {"member": "etcd/1"},
            {"member": "15"},
            {"member": "nobody"},
        ],
        "restore": [{"path": "/missing"}, {"backup-id": "latest"}, {"time": "10m"}],
        "preview": [{"time": "10m"}, {"time": 1798372800}],
        "diff-backup": [{"revision": 5}],
        "undelete": [{}, {"prefix": "/app/", "time": "10m"}, {"namespace": "shop"}],
        "recover": [{}, {"unit": "etcd/0"}, {"unit": "etcd-0"}, {"unit": "etcd/9"}],
        "certificates": [{}, {"format": "json"}],
        "list-client-certificates": [{}, {"format": "json"}],
        "revoke-client-certificate": [{}, {"serial": "ab"}, {"common-name": "operator"}],
        "check-authentication": [{}, {"format": "json"}],
        "rotate-ca": [
            {"domain": "peer"},
            {"domain": "client"},
            {"domain": "peer", "confirm": True},
        ],
        "finish-take-over": [{}, {"confirm": True}, {"drop-old-ca": True}],
        "cancel-take-over": [{}, {"confirm": True}],
        "report": [{"target": str(folder)}],
        "debug": [{"target": "relative"}],
        "usage": [{"sample": 0}],
        "member-list": [{}, {"format": "json"}],
        "endpoint-status": [{}, {"format": "json"}],
    }.get(action, [{}])
    return [{**defaults, **required, **each} for each in given]


def test_every_state_has_a_test_situation():
    assert set(SITUATIONS) == set(messages.State)


QUICK = (S.HEALTHY, S.INSTALLING, S.QUORUM_LOST, S.RESTORING)


@pytest.mark.parametrize(
    "state", [pytest.param(s, id=s.value, marks=() if s in QUICK else pytest.mark.slow) for s in S]
)
def test_actions_return_valid_keys_or_one_line_error(
    state: messages.State, enter: Any, tmp_path: pathlib.Path
):
    answered, context = 0, charm_context.context()  # Building a context is slow.
    for found in SITUATIONS[state]:
        enter(found)
        for action in charm_context.ACTIONS:
            for given in params(action, tmp_path):
                context.action_results = None
                try:
                    context.run(context.on.action(action, params=given), juju_state(found))
                except testing.ActionFailed as refused:
                    assert refused.message and "\n" not in refused.message, (action, found)
                    assert refused.message.isprintable(), (action, refused.message)
                    continue
                results = context.action_results or {}
                answered += 1
                wrong = [key for key in keys(results) if not KEY.fullmatch(key)]
                assert wrong == [], (action, found)
    assert answered or SITUATIONS[state][0].record is None


def run_admin(words: str) -> member_list.CommandResult:
    """Run an etcd-admin command, and return its result."""
    return etcd_admin._run_command(etcd_admin.build_parser().parse_args(words.split()))


@pytest.mark.parametrize("found", [*SITUATIONS[S.HEALTHY], *SITUATIONS[S.DEGRADED]], ids=str)
def test_etcd_admin_and_action_return_the_same_result(
    tmp_path, found: Situation, enter: Any, monkeypatch: pytest.MonkeyPatch
):
    enter(found)
    archived = archiver_status.ArchiverStatus(at=time.time())
    state_files.store(monkeypatch, tmp_path, archiver_status.FILE, archived)
    context = charm_context.context()
    living = AdminConfig(URLS, units=(Unit("etcd/0"),))
    monkeypatch.setattr(AdminConfig, "read", lambda: living)
    monkeypatch.setattr(AdminConfig, "client", lambda _: contextlib.nullcontext(Etcd(found)))
    (given, *_) = params("endpoint-status", pathlib.Path("/"))
    context.run(context.on.action("endpoint-status", params=given), juju_state(found))
    results = context.action_results or {}
    admin = run_admin("endpoint status")
    words = action_base.sanitize_results(admin.text)
    assert results == {"endpoints": words, "cluster-version": "3.5.0"}
    assert {each.get("cluster_version", "3.5.0") for each in admin.data} == {"3.5.0"}
    context.run(context.on.action("health"), juju_state(found))
    results, admin = context.action_results or {}, run_admin("health")
    assert admin.data["backups"] == results["backups"] == f"Backups are off\n{ARCHIVED}"
    assert admin.data["cluster-version"] == "3.5.0"
    assert admin.data["version"] == results["version"]
    assert ("cluster is healthy" in results.pop("output")) is admin.ok
    assert set(results) - set(admin.data) == {"summary"}
    if all(member.name != "etcd-0" for member in found.members):
        return
    with pytest.raises(membership.OperatorError, match="juju remove-unit etcd/0") as refused:
        run_admin("member remove etcd-0")
    with pytest.raises(testing.ActionFailed) as failed:
        context.run(
            context.on.action("member-remove", params={"member": "etcd-0"}), juju_state(found)
        )
    assert failed.value.message == str(refused.value)


def test_health_reports_expired_certificate():
    """`expires in 0 days` would suggest that the certificate is still valid."""
    expiries = {"server": time.time() - 3600}
    found = health.health(fake_host.create(Etcd(Situation()), expiries=lambda: expiries))
    assert "the server certificate has expired" in found.text
    assert found.data["certificate-days.server"] == "-1"


@pytest.mark.parametrize(("answers", "code"), [(True, 0), (False, 1)])
@pytest.mark.parametrize("typed", ["health", "endpoint health", "health -o json"])
def test_health_exit_code_shows_health(
    monkeypatch: pytest.MonkeyPatch, capsys, typed: str, answers: bool, code: int
):
    """Like etcdctl, etcd-admin exits with code 1 if the cluster is unhealthy."""
    online = Etcd(Situation(answers=answers))
    monkeypatch.setattr(AdminConfig, "read", lambda: AdminConfig(URLS))
    monkeypatch.setattr(AdminConfig, "client", lambda _: contextlib.nullcontext(online))
    assert etcd_admin.main(typed.split()) == code
    printed = capsys.readouterr()
    assert printed.out and not printed.err


RESCUE = (
    *("health", "report", "snapshot", "create-backup", "list-backups"),
    *("restore", "recover", "undelete", "promote"),
)


@pytest.mark.parametrize("state", [S.HEALTHY, S.QUORUM_LOST], ids=lambda state: state.value)
def test_rescue_actions_end_the_same_while_every_option_is_refused(state, enter, tmp_path):
    found, context = SITUATIONS[state][0], charm_context.context()
    enter(found)
    wrong = {"string": "?" * 20_000, "int": -1}
    mistakes = {
        name: wrong[declared["type"]]
        for name, declared in strict_options.CONFIG.items()
        if declared["type"] in wrong and name != "backup-remote"  # Some of them need a remote.
    }

    def run_action(action: str, config: dict) -> str:
        event = context.on.action(action, params=params(action, tmp_path)[0])
        try:
            context.run(event, dataclasses.replace(juju_state(found), config=config))
        except testing.ActionFailed as refused:
            return refused.message
        return "completed"

    for action in RESCUE:
        assert run_action(action, mistakes) == run_action(action, {}), action
