"""Client certificates that people are handed, and that are taken back."""

from __future__ import annotations

import functools
import pathlib
import types

import pytest
import yaml
from ops import testing

from cluster.model.rotation_record import Stage
from commands import certificate_actions
from hook.certificates import operator_clients
from minijuju.agent import actions
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from tls import client_archive, revocation
from tls.ca import Authorities

ROOT = pathlib.Path(__file__).resolve().parents[3]
ACTIONS = yaml.safe_load((ROOT / "actions.yaml").read_text())


@functools.cache
def cluster() -> Authorities:
    return Authorities.create("etcd")


@pytest.fixture
def people(juju, monkeypatch, tmp_path):
    """Runs something with a unit's node in one hook; answers what it gave."""
    monkeypatch.setattr(client_archive, "write", lambda *_, **__: tmp_path / "x.tar.gz")
    (tmp_path / "ca.pem").write_text("an authority")
    juju.goals = {"etcd/0": "active", "etcd/1": "active"}
    authorities = testing.Secret(cluster().to_secret(), owner="app", label="authorities")
    kept = {
        "state": testing.State(
            leader=True,
            relations=[testing.PeerRelation("cluster", peers_data={1: {}})],
            secrets=[authorities],
        )
    }

    def hook(act, unit="etcd/0"):
        with juju.hook(kept["state"]) as charm:
            node = types.SimpleNamespace(
                unit=unit,
                peers=Peers(charm),
                admin_tls=lambda: types.SimpleNamespace(ca=tmp_path / "ca.pem"),
            )
            found = act(node)
        kept["state"] = juju.out
        return found

    return hook


def test_given_certificates_that_were_handed_out_when_asked_then_known_and_taken_back(
    people,
):
    for name in ("operator", "backup-job", "operator"):
        people(lambda node, name=name: operator_clients.issue_certificate(node, name, 30))
    there = people(operator_clients.issued_certificates)
    assert sorted(one.name for one in there) == ["backup-job", "operator", "operator"]
    assert {one.unit for one in there} == {"etcd/0"}
    assert all(29 * 86400 < one.until - one.made <= 31 * 86400 for one in there)
    job = next(one for one in there if one.name == "backup-job")
    spelled = f"0{job.serial}".upper()
    assert people(lambda node: operator_clients.revoke_certificates(node, spelled, "")) == (job,)
    assert job.serial in people(operator_clients.revoked_serials)
    gone = people(lambda node: operator_clients.revoke_certificates(node, "", "operator"))
    assert {one.name for one in gone} == {"operator"}
    assert len(gone) == 2
    told = people(lambda node: node.peers.revoked())
    assert set(revocation.parse_revoked_serials(told)) == {one.serial for one in there}


@pytest.mark.parametrize(
    ("serial", "name", "words"),
    [
        ("", "", "serial or common-name"),
        ("ab", "operator", "serial or common-name"),
        ("ab", "", "the serial 'ab'"),
        ("", "nobody", "the common name 'nobody'"),
    ],
)
def test_given_none_to_take_back_when_asked_then_one_sentence(people, serial, name, words):
    people(lambda node: operator_clients.issue_certificate(node, "operator", 30))
    with pytest.raises(client_archive.BundleError, match=words):
        people(lambda node: operator_clients.revoke_certificates(node, serial, name))
    assert people(lambda node: node.peers.revoked()) == ""


def test_given_an_authority_that_is_replaced_when_certificates_are_listed_then_each_as_it_is(
    people,
):
    def listed() -> dict[str, str]:
        return {one.name: state for one, state in people(operator_clients.certificate_states)}

    people(lambda node: operator_clients.issue_certificate(node, "early", 30))
    people(lambda node: node.peers.rotate("client"))
    people(lambda node: operator_clients.issue_certificate(node, "while", 30))
    people(lambda node: node.peers.rotate("client", Stage.TRUST))
    people(lambda node: operator_clients.issue_certificate(node, "late", 30))
    people(lambda node: operator_clients.issue_certificate(node, "lost", 30))
    people(lambda node: operator_clients.revoke_certificates(node, "", "lost"))
    assert listed() == dict.fromkeys(("early", "while", "late"), "believed") | {"lost": "revoked"}
    for done in (Stage.LEARN, Stage.SHOW, Stage.FORGET):
        people(lambda node, done=done: node.peers.rotate("client", done))
    assert listed() == {
        "early": "replaced", "while": "replaced", "late": "believed", "lost": "revoked"
    }  # fmt: skip


@pytest.mark.parametrize("lacks", ["databag", "certificates"])
def test_given_a_unit_without_what_it_takes_when_asked_for_then_nothing_is_handed_out(
    people, monkeypatch, tmp_path, lacks
):
    """One that is not noted could not be revoked, one without an authority verifies nobody."""
    written: list[object] = []
    monkeypatch.setattr(client_archive, "write", lambda *given, **_: written.append(given))
    if lacks == "certificates":
        (tmp_path / "ca.pem").unlink()

    def unread(*_: object) -> None:
        raise PeerError("the databag of etcd/0 cannot be read")

    def ask(node):
        if lacks == "databag":
            monkeypatch.setattr(Peers, "extras", unread)
        with pytest.raises((PeerError, client_archive.BundleError)):
            operator_clients.issue_certificate(node, "operator", 30)

    people(ask)
    assert not written


def test_given_a_unit_that_handed_out_when_the_leader_remembers_then_it_is_known_without_it(
    people, juju
):
    people(lambda node: operator_clients.issue_certificate(node, "operator", 30))
    people(operator_clients.record_issued)
    assert people(lambda node: node.peers.publish_client_certificates(""))
    assert [one.name for one in people(operator_clients.issued_certificates)] == ["operator"]


@pytest.mark.parametrize(("name", "told"), [(123, "123"), (1e3, "1000.0"), (True, "true")])
def test_given_a_name_that_juju_read_as_none_when_asked_for_then_how_to_give_it_is_told(
    tmp_path, name, told
):
    schema = ACTIONS["generate-client-certificates"]["params"]["common-name"]
    assert not actions.problems(schema, name)  # Juju hands it on
    node = types.SimpleNamespace(unit="etcd/3")
    with pytest.raises(client_archive.BundleError) as refused:
        certificate_actions._common_name(
            node, {"common-name": name, "validity-days": 7, "key-type": "rsa"}
        )
    assert str(refused.value) == (
        f"Juju read common-name as {told}, not as a string. No certificate was issued. "
        "Run `juju run etcd/3 "
        "generate-client-certificates 'common-name=\"NAME\"' validity-days=7 key-type=rsa`"
    )


def test_revoke_by_subject_covers_both_spellings(people):
    for typed in ("CN=alice", "alice", "bob"):
        people(lambda node, typed=typed: operator_clients.issue_certificate(node, typed, 30))
    revoked = people(lambda node: operator_clients.revoke_certificates(node, "", "CN=alice"))
    assert {each.name for each in revoked} == {"CN=alice", "alice"}
