"""A drill serves production's clients, issues nothing that opens production, and says so."""

from __future__ import annotations

import json

import charm_context
import pytest

from backup import keeper_files
from cluster.model.advisory import Advisory, Topic
from cluster.model.generation import Generation, Source
from cluster.model.mode import Mode, Role
from cluster.model.role_record import Order, Promotion, RoleRecord
from cluster.model.rotation_record import CLIENT, RotationStage
from cluster.modes import table
from hook.certificates import operator_clients
from hook.context import config_rollout
from hook.migration import pending, records
from hook.standby import adoption
from hook.unit_status import UnitStatus
from relations.peer import schema
from support import standby_app
from support.any_record import replace
from support.standby_app import Application
from tls import certificate
from tls.ca import CA

SERVING = Generation(1, "token", Source.BACKUP, (), confirmed=True)
FOLLOWING = RoleRecord(primary=standby_app.FOLDER)
ORDER = Promotion(Order("standby", "prod", 1.0), required=True)


@pytest.fixture
def production(tmp_path) -> Application:
    return Application(tmp_path / "production")


@pytest.fixture
def drill(tmp_path) -> Application:
    return Application(tmp_path / "drill", "drill")


def promote(standby: Application, production: Application, *, is_drill: bool = True) -> None:
    adoption.adopt(standby.node, production.export(), (), is_drill=is_drill)
    standby.peers.set_role_record(FOLLOWING.promote(None if is_drill else ORDER))
    standby.peers.generation = lambda: SERVING


def list_logins(issuer: Application, cluster: Application) -> set[str]:
    """Return which of one application's certificates another's members would accept."""
    issuer.write_certificates(), cluster.write_certificates()
    disk = issuer.node.certificates
    found = {name: disk.read(name)[0] for name in ("server", "client", "gateway", "peer")}
    found["issued"] = issuer.issue("operator").cert
    trusted = cluster.node.certificates.read("gateway")[2]
    signed = {name: pem for name, pem in found.items() if certificate.is_signed_by(pem, trusted)}
    return {
        name for name, pem in signed.items() if not certificate.parse(pem, trusted).server_only
    }


def is_verified(server: Application, bundle: bytes) -> bool:
    server.write_certificates()
    return certificate.is_signed_by(server.node.certificates.read("server")[0], bundle)


def advance(site: Application) -> None:
    site.peers.rotate(CLIENT, site.peers.authorities().client.rotation.stage)


ALL = {"server", "client", "gateway", "issued"}
OWN = ALL - {"server"}


@pytest.mark.parametrize("stages", range(5), ids=lambda count: f"{count} stages of a rotation")
def test_trust_between_production_and_its_drill_goes_one_way(production, drill, stages):
    production.issue("shop")
    if stages:
        production.peers.rotate(CLIENT)
    for _ in range(stages - 1):
        advance(production)
    promote(drill, production)
    assert is_verified(drill, production.peers.authorities().client.ca)
    assert list_logins(production, drill) == ALL and list_logins(drill, drill) == OWN
    assert list_logins(drill, production) == set() and not drill.peers.rotations()
    names = {each.name for each in operator_clients.valid_certificates(drill.node)}
    assert names == {"shop", "operator"}


def test_ca_of_a_takeover_signs_nothing_that_opens_production(production, drill):
    production.finish_takeover(old := CA.create("old"))
    promote(drill, production)
    assert is_verified(drill, old.cert) and list_logins(drill, production) == set()


def test_rotation_in_a_drill_never_signs_with_the_ca_of_production(production, drill):
    promote(drill, production)
    before = drill.issue("before")
    drill.peers.rotate(CLIENT)
    while drill.peers.rotations():
        assert list_logins(drill, production) == set() and list_logins(drill, drill) == OWN
        advance(drill)
    assert list_logins(drill, production) == list_logins(production, drill) == set()
    assert not certificate.is_signed_by(before.cert, drill.peers.authorities().client.ca)


def test_only_the_last_attempt_at_a_promotion_counts(production, drill):
    promote(drill, production, is_drill=False)
    assert list_logins(drill, production) == ALL
    promote(drill, production)
    assert list_logins(drill, production) == set()
    promote(drill, production, is_drill=False)
    assert drill.peers.authorities().client == production.peers.authorities().client
    assert drill.node.mode.role is Role.OWN_CLUSTER


def test_certificate_from_before_the_promotion_opens_only_the_drill(production, drill):
    cas = adoption.promoted_cas(drill.peers, production.export(), is_drill=True)
    early = cas.client.client_signer.sign("early").cert
    promote(drill, production)
    assert certificate.is_signed_by(early, drill.peers.authorities().client.ca)
    assert not certificate.is_signed_by(early, production.peers.authorities().client.ca)


@pytest.mark.parametrize("option", [True, False])
def test_option_counts_only_until_the_promotion(production, drill, option):
    drill.node.state.settings = replace(drill.node.settings, drill=option)
    drill.peers.set_role_record(FOLLOWING)
    assert (drill.node.mode.role, drill.node.mode.drill) == (Role.STANDBY, option)
    promote(drill, production)
    assert drill.node.mode.role is Role.DRILL


@pytest.mark.parametrize(("order", "seconds"), [(None, 0), (ORDER, 1800)])
def test_hook_of_a_drill_has_no_backup_interval(monkeypatch, order, seconds):
    charm_context.fake_three_units(monkeypatch)
    stored = {
        "role": schema.ROLE.to_json(FOLLOWING.promote(order)),
        "generation": schema.encode_generation(
            Generation(1, "one", Source.NEW, (), confirmed=True)
        ),
    }
    state = charm_context.state(
        bags={"local_app_data": stored}, config={"backup-interval": "30min"}
    )
    context = charm_context.context()
    with context(context.on.collect_unit_status(), state) as manager:
        node = manager.charm.build_node()
        assert (node.settings.backup_interval, node.mode.drill) == (seconds, order is None)


def test_drill_refuses_only_to_pass_for_the_real_cluster():
    mode = Mode(drill=True, done=("promote",))
    for action in ("export-credentials", "promote"):
        assert "is a drill" in table.describe_refusal(action, mode, "etcd")
    assert not table.describe_refusal("create-backup", mode, "etcd")


@pytest.mark.parametrize("status", ["active", "blocked"])
def test_status_of_a_drill_says_so_beside_any_advisory(status):
    shown = UnitStatus("reason", status, "Message", (Advisory(Topic.LOW_SPACE, "low space"),))
    assert shown.render("etcd/0") == "Message; low space"
    keeper_files.update(keeper_files.INPUTS, mode=Mode(drill=True))
    assert "is a drill" in shown.render("etcd/0") and "low space" in shown.render("etcd/0")


def refresh(site: Application) -> None:
    records.convert_records(site.peers)


def promote_with_release_2_1(site, production, order: Promotion | None, interval: str) -> None:
    promote(site, production, is_drill=False)
    site.peers.set_role_record(replace(FOLLOWING, promotion=order))
    site.peers.set_state(config_rollout.IN_FORCE, json.dumps({"backup-interval": interval}))
    site.write_certificates()


@pytest.mark.parametrize(("order", "interval"), [(ORDER, "off"), (None, "60min"), (ORDER, "1h")])
def test_real_cluster_of_an_earlier_release_stays_real(production, drill, order, interval):
    promote_with_release_2_1(drill, production, order, interval)
    refresh(drill)
    assert drill.node.mode.role is Role.OWN_CLUSTER and not drill.peers.rotations()


def test_drill_of_an_earlier_release_trusts_its_own_ca_before_it_signs(production, drill):
    promote_with_release_2_1(drill, production, None, "off")
    refresh(drill), refresh(drill)
    assert drill.node.mode.role is Role.DRILL and list_logins(drill, production) == OWN
    loaded = drill.node.certificates.read("gateway")[2]

    advance(drill)  # The planner does this once every member has restarted.
    refresh(drill)
    assert list_logins(drill, production) == set() and list_logins(production, drill) == ALL
    assert drill.node.certificates.read("gateway")[2] == loaded
    assert not drill.peers.rotations() and not pending.has_old_records(drill.peers)


def test_rotation_of_production_does_not_give_an_earlier_drill_its_ca(production, drill):
    production.peers.rotate(CLIENT)
    advance(production)
    promote_with_release_2_1(drill, production, None, "off")
    assert drill.peers.rotations()[0].stage is RotationStage.MIGRATE_CLIENTS
    refresh(drill)
    while pending.has_old_records(drill.peers):
        advance(drill)
        refresh(drill)
    assert list_logins(drill, production) == set()
