"""Issuing, listing and revoking the client certificates of operators."""

from __future__ import annotations

import functools
import pathlib
import time
import types

import pytest
import yaml
from ops import testing

from cluster.model.mode import Mode
from cluster.model.rotation_record import RotationStage
from commands.security import generate_client_certificates
from hook.certificates import operator_clients
from minijuju.agent import actions
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from support.unit_records import make_unit
from tls import client_archive, revocation
from tls import issued as tls_issued
from tls.ca import ClusterCAs
from tls.issued import IssuedCertificate

ROOT = pathlib.Path(__file__).resolve().parents[3]
ACTIONS = yaml.safe_load((ROOT / "actions.yaml").read_text())


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


@pytest.fixture
def run_hook(juju, monkeypatch, tmp_path):
    """Return a function that calls its argument with a node during one hook."""
    monkeypatch.setattr(client_archive, "write", lambda *_, **__: tmp_path / "x.tar.gz")
    (tmp_path / "ca.pem").write_text("an authority")
    juju.goals = {"etcd/0": "active", "etcd/1": "active"}
    authorities = testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")
    saved = {
        "state": testing.State(
            leader=True,
            relations=[testing.PeerRelation("cluster", peers_data={1: {}})],
            secrets=[authorities],
        )
    }

    def hook(act, unit="etcd/0"):
        with juju.hook(saved["state"]) as charm:
            node = types.SimpleNamespace(
                unit=unit,
                peers=Peers(charm),
                mode=Mode(),
                state=types.SimpleNamespace(me=make_unit("etcd/0", started=False)),
                admin_tls=lambda: types.SimpleNamespace(ca=tmp_path / "ca.pem"),
            )
            found = act(node)
        saved["state"] = juju.out
        return found

    return hook


def test_issued_certificates_can_be_revoked(run_hook):
    for name in ("operator", "backup-job", "operator"):
        run_hook(lambda node, name=name: operator_clients.issue_certificate(node, name, 30))
    issued = run_hook(operator_clients.issued_certificates)
    assert sorted(each.name for each in issued) == ["backup-job", "operator", "operator"]
    assert {each.unit for each in issued} == {"etcd/0"}
    assert all(29 * 86400 < each.expires_at - each.issued_at <= 31 * 86400 for each in issued)
    job = next(each for each in issued if each.name == "backup-job")
    spelled = f"0{job.serial}".upper()
    assert run_hook(lambda node: operator_clients.revoke_certificates(node, spelled, "")) == (job,)
    assert job.serial in run_hook(lambda node: operator_clients.revoked_serials(node.peers))
    revoked = run_hook(lambda node: operator_clients.revoke_certificates(node, "", "operator"))
    assert {each.name for each in revoked} == {"operator"}
    assert len(revoked) == 2
    revoked_text = run_hook(lambda node: node.peers.revoked())
    assert set(revocation.parse_revoked_serials(revoked_text)) == {each.serial for each in issued}


@pytest.mark.parametrize(
    ("serial", "name", "words"),
    [
        ("", "", "serial or common-name"),
        ("ab", "operator", "serial or common-name"),
        ("ab", "", "the serial 'ab'"),
        ("", "nobody", "the common name 'nobody'"),
    ],
)
def test_revoke_without_match_changes_nothing(run_hook, serial, name, words):
    run_hook(lambda node: operator_clients.issue_certificate(node, "operator", 30))
    with pytest.raises(client_archive.BundleError, match=words):
        run_hook(lambda node: operator_clients.revoke_certificates(node, serial, name))
    assert run_hook(lambda node: node.peers.revoked()) == ""


def test_certificate_states_follow_ca_rotation(run_hook):
    def listed() -> dict[str, str]:
        return {each.name: state for each, state in run_hook(operator_clients.certificate_states)}

    run_hook(lambda node: operator_clients.issue_certificate(node, "early", 30))
    run_hook(lambda node: node.peers.rotate("client"))
    run_hook(lambda node: operator_clients.issue_certificate(node, "while", 30))
    run_hook(lambda node: node.peers.rotate("client", RotationStage.TRUST))
    run_hook(lambda node: operator_clients.issue_certificate(node, "late", 30))
    run_hook(lambda node: operator_clients.issue_certificate(node, "lost", 30))
    run_hook(lambda node: operator_clients.revoke_certificates(node, "", "lost"))
    assert listed() == dict.fromkeys(("early", "while", "late"), "believed") | {"lost": "revoked"}
    for done in (RotationStage.MIGRATE_CLIENTS, RotationStage.PRESENT, RotationStage.FORGET):
        run_hook(lambda node, done=done: node.peers.rotate("client", done))
    assert listed() == {
        "early": "replaced", "while": "replaced", "late": "believed", "lost": "revoked"
    }  # fmt: skip


@pytest.mark.parametrize("lacks", ["databag", "certificates"])
def test_unready_unit_issues_nothing(run_hook, monkeypatch, tmp_path, lacks):
    """An unrecorded certificate could not be revoked, and a client without a CA cannot connect."""
    written: list[object] = []
    monkeypatch.setattr(client_archive, "write", lambda *given, **_: written.append(given))
    if lacks == "certificates":
        (tmp_path / "ca.pem").unlink()

    def fail_to_read(*_: object) -> None:
        raise PeerError("the databag of etcd/0 cannot be read")

    def issue(node):
        if lacks == "databag":
            monkeypatch.setattr(Peers, "extras", fail_to_read)
        with pytest.raises((PeerError, client_archive.BundleError)):
            operator_clients.issue_certificate(node, "operator", 30)

    run_hook(issue)
    assert not written


def test_leader_record_keeps_certificate_after_unit_clears_its_list(run_hook, juju):
    run_hook(lambda node: operator_clients.issue_certificate(node, "operator", 30))
    run_hook(operator_clients.record_issued)
    assert run_hook(lambda node: node.peers.publish_client_certificates(""))
    assert [each.name for each in run_hook(operator_clients.issued_certificates)] == ["operator"]


def test_certificate_beyond_the_limit_is_refused_until_one_is_revoked(run_hook):
    def issue(node):
        return operator_clients.issue_certificate(node, "new", 30)[1]

    now = int(time.time())
    others = [
        IssuedCertificate(f"{n:x}", f"user-{n}", now, now + 999, "etcd/1") for n in range(1, 501)
    ]
    run_hook(lambda node: node.peers.record_client_certificates(tls_issued.to_text(others)))
    with pytest.raises(client_archive.BundleError, match="limit is 500"):
        run_hook(issue)
    run_hook(lambda node: operator_clients.revoke_certificates(node, "", "user-7"))
    new = run_hook(issue)
    run_hook(operator_clients.record_issued)
    assert set(run_hook(operator_clients.issued_certificates)) == {new, *others} - {others[6]}
    renewed = run_hook(issue)
    with pytest.raises(client_archive.BundleError, match="limit is 500"):
        run_hook(issue)
    run_hook(operator_clients.record_issued)
    assert {new, renewed, others[0]} <= set(run_hook(operator_clients.valid_certificates))


@pytest.mark.parametrize(("name", "printed"), [(123, "123"), (1e3, "1000.0"), (True, "true")])
def test_non_string_name_suggests_quoted_command(tmp_path, name, printed):
    schema = ACTIONS["generate-client-certificates"]["params"]["common-name"]
    assert not actions.problems(schema, name)  # Juju passes the value on to the charm.
    with pytest.raises(client_archive.BundleError) as refused:
        generate_client_certificates._check_name_is_string(
            "etcd/3", {"common-name": name, "validity-days": 7, "key-type": "rsa"}
        )
    assert f"as {printed}," in str(refused.value)
    assert (
        "`juju run etcd/3 "
        "generate-client-certificates 'common-name=\"NAME\"' validity-days=7 key-type=rsa`"
    ) in str(refused.value)


def test_revoke_accepts_a_subject(run_hook):
    for typed in ("CN=alice", "alice", "bob"):
        run_hook(lambda node, typed=typed: operator_clients.issue_certificate(node, typed, 30))
    revoked = run_hook(lambda node: operator_clients.revoke_certificates(node, "", "CN=alice"))
    assert {each.name for each in revoked} == {"alice"}
