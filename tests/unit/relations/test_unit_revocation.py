"""The leader revokes the certificates of removed units, and each unit writes etcd's CRL."""

from __future__ import annotations

import functools
import pathlib
import time
import types

import pytest
from cryptography import x509
from ops import testing

from cluster.model.generation import Generation, RemoteBackup, Source
from cluster.model.unit_record import Unit
from cluster.model.view import Member
from hook.certificates import manager as certificate_manager
from hook.certificates.manager import Keyring
from relations import certificates
from relations.peer.relation import Peers
from support.unit_records import make_unit
from tls import inventory, revocation, store
from tls.ca import ClusterCAs

LATER = int(time.time()) + 90 * 86400


def text(*serials: str, until: int = LATER) -> str:
    return revocation.to_text(dict.fromkeys(serials, until))


class Application:
    """A fake of what the leader sees: Juju's units, their databags and etcd's members."""

    def __init__(self) -> None:
        self.goal_state = {"etcd/0": True, "etcd/1": True, "etcd/2": True}
        self.published = {"etcd/0": text("a0"), "etcd/1": text("b0"), "etcd/2": text("c0")}
        self.members: list[str] | None = ["etcd-0", "etcd-1", "etcd-2"]
        self.others = frozenset({"etcd/1", "etcd/2"})
        self.tokens = dict.fromkeys(self.goal_state, "new")
        self._issued: dict[str, str] = {}
        self._revoked = ""
        self.scheduled = 0

    def revoke(self, *, periodic: bool = False) -> set[str]:
        """Run the leader's check, and return the revoked serial numbers."""
        seen = None
        if self.members is not None:
            seen = tuple(Member(n, name, (), ()) for n, name in enumerate(self.members))
        node = types.SimpleNamespace(
            members=seen,
            peers=self,
            is_periodic=periodic,
            schedule_reconcile_exactly=self.schedule_reconcile_exactly,
        )
        self.waits = certificate_manager.revoke_departed_units(node)  # type: ignore[arg-type]
        return set(revocation.parse_revoked_serials(self._revoked))

    def schedule_reconcile_exactly(self, _: float) -> None:
        self.scheduled += 1

    def generation(self) -> Generation:
        return Generation(2, "new", Source.BACKUP, (), RemoteBackup(previous_token="old"))

    def units(self) -> list[Unit]:
        return [make_unit(name, token=self.tokens[name]) for name in self.goal_state]

    def goals(self) -> dict[str, bool]:
        return self.goal_state

    def joined(self) -> frozenset[str]:
        return self.others

    def certificates(self) -> dict[str, str]:
        return {unit: self.published.get(unit, "") for unit in self.goal_state}

    def issued(self) -> dict[str, str]:
        return self._issued

    def set_issued(self, issued: dict[str, str]) -> None:
        self._issued = issued

    def revoked(self) -> str:
        return self._revoked

    def set_revoked(self, text: str) -> None:
        self._revoked = text


@pytest.fixture
def application() -> Application:
    created = Application()
    assert created.revoke() == set()
    return created


def test_all_certificates_of_removed_unit_are_revoked(application: Application):
    application.published["etcd/2"] = text("c1", "c2")
    assert application.revoke() == set()
    del application.goal_state["etcd/2"]
    application.members = ["etcd-0", "etcd-1"]
    assert application.revoke() == {"c0", "c1", "c2"}
    assert not application.waits
    assert application.revoke() == {"c0", "c1", "c2"}


@pytest.fixture
def restored(application: Application) -> Application:
    """A restored cluster in which etcd/2 has not reported its new data and certificate yet."""
    application.published["etcd/1"] = text("b1")
    application.tokens["etcd/2"] = "old"
    application.revoke()
    return application


def test_certificates_of_a_restore_are_recorded_together(restored: Application):
    assert restored.issued()["etcd/1"] == text("b0")
    restored.published["etcd/2"], restored.tokens["etcd/2"] = text("c1"), "new"
    restored.revoke()
    assert restored.issued()["etcd/1"] == text("b0", "b1")
    assert restored.issued()["etcd/2"] == text("c0", "c1")


def test_periodic_hook_does_not_wait_for_a_dead_unit(restored: Application):
    restored.revoke(periodic=True)
    assert restored.issued()["etcd/1"] == text("b0", "b1")


def test_unit_that_leaves_during_a_restore_is_revoked(restored: Application):
    restored.goal_state["etcd/1"] = False
    restored.revoke()
    del restored.goal_state["etcd/1"]
    restored.members = ["etcd-0", "etcd-2"]
    assert restored.revoke() == {"b0", "b1"}
    assert "etcd/1" not in restored.issued()


def test_departing_unit_is_not_revoked_yet(application: Application):
    application.goal_state["etcd/2"] = False
    application.members = ["etcd-0", "etcd-1"]
    assert application.revoke() == set(), "the unit needs its certificates to leave the cluster"
    assert application.waits
    assert application.scheduled == 0, "if its machine is gone, the unit never leaves the relation"
    application.others = frozenset({"etcd/1"})
    assert application.revoke() == set()
    assert application.scheduled == 1


@pytest.mark.parametrize(
    "members", [None, ["etcd-0", "etcd-1", "etcd-2"], ["etcd-0", "etcd-1", ""]], ids=str
)
def test_revocation_waits_for_member_removal(application: Application, members):
    del application.goal_state["etcd/2"]
    application.members = members
    assert application.revoke() == set()
    application.members = ["etcd-0", "etcd-1"]
    assert application.revoke() == {"c0"}


def test_serials_of_other_units_are_not_revoked(application: Application):
    application.published["etcd/2"] = text("c0", "a0", "b0")
    application.revoke()
    del application.goal_state["etcd/2"]
    application.members = ["etcd-0", "etcd-1"]
    assert application.revoke() == {"c0"}


def test_long_expired_serial_is_removed_from_the_list(
    application: Application, monkeypatch: pytest.MonkeyPatch
):
    del application.goal_state["etcd/2"]
    application.members = ["etcd-0", "etcd-1"]
    assert application.revoke() == {"c0"}
    monkeypatch.setattr(time, "time", lambda: LATER + 1.0)
    assert application.revoke() == {"c0"}, "this unit's clock may be ahead"
    monkeypatch.setattr(time, "time", lambda: LATER + 366 * 86400.0)
    assert application.revoke() == set()


@pytest.mark.parametrize(
    "bag", ["", "x", "zz:1", "1" * 41 + ":1", "a:-1", "a:1:2", "0:5", "a:" + "9" * 13]
)
def test_malformed_serial_is_skipped(bag: str):
    assert revocation.parse_unit_serials(f"{bag} ab:7") == {"ab": 7}


def test_serial_limit_keeps_serials_that_expire_last():
    many = {f"{n:x}": n for n in range(1, 100)}
    assert set(revocation.parse_unit_serials(revocation.to_text(many)).values()) < set(
        range(1, 100)
    )
    kept = revocation.merged(many, {"abc": 1000})
    assert len(kept) == 32
    assert "abc" in kept


# The CRL on each unit


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


def run_hook(juju, disk: store.Store, revoked: str) -> dict[str, str]:
    """Run one hook with this list of revoked serial numbers, and return the unit's databag."""
    cluster = testing.PeerRelation("cluster", local_app_data={"revoked": revoked})
    secret = testing.Secret(cluster_cas().to_secret(), owner="app", label="authorities")
    address = [testing.Address("198.18.0.10")]
    networks = {
        testing.Network(name, [testing.BindAddress(address)], ingress_addresses=["198.18.0.10"])
        for name in ("cluster", "db")
    }
    state = testing.State(relations={cluster}, secrets={secret}, networks=networks)
    with juju.hook(state) as charm:
        keyring = Keyring(
            disk, Peers(charm), certificates.Certificates(charm), "etcd/0", "etcd", "uuid"
        )
        keyring.ensure()
    return dict(juju.bag(cluster))


def crl_serials(disk: store.Store) -> set[str]:
    found = x509.load_der_x509_crl(disk.path("server").with_name("revoked.crl").read_bytes())
    return {f"{entry.serial_number:x}" for entry in found}


def test_crl_omits_certificates_of_this_unit(juju, tmp_path: pathlib.Path):
    disk = store.Store(tmp_path / "tls", owner=None)
    databag = run_hook(juju, disk, "")
    assert crl_serials(disk) == set()
    own_serials = {facts.serial for name in inventory.NAMES if (facts := disk.load(name))}
    assert len(own_serials) == 5, "the gateway's certificate counts too"
    for serial in own_serials:
        assert serial in databag["extras"]
    run_hook(juju, disk, text("abc", min(own_serials)))
    assert crl_serials(disk) == {"abc"}
    run_hook(juju, disk, text("abc", "def"))
    assert crl_serials(disk) == {"abc", "def"}


def test_cas_created_mid_hook_are_used_next_hook(
    juju, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    """Within one hook, the first read of the secret finds nothing and later reads succeed."""
    disk, results = store.Store(tmp_path / "tls", owner=None), iter([None])
    monkeypatch.setattr(Peers, "authorities", lambda _: next(results, cluster_cas()))
    run_hook(juju, disk, "")
    assert disk.load("peer") is None
    run_hook(juju, disk, text("abc"))
    assert crl_serials(disk) == {"abc"}


def test_missing_crl_is_written_again(juju, tmp_path: pathlib.Path):
    disk = store.Store(tmp_path / "tls", owner=None)
    run_hook(juju, disk, text("abc"))
    disk.path("server").with_name("revoked.crl").unlink()
    run_hook(juju, disk, text("abc"))
    assert crl_serials(disk) == {"abc"}


def test_serials_of_earlier_revision_are_published(juju, tmp_path: pathlib.Path):
    disk = store.Store(tmp_path / "tls", owner=None)
    run_hook(juju, disk, "")
    facts = disk.path("peer") / "facts.json"
    before = disk.load("peer")
    assert before
    facts.write_text(facts.read_text().replace(f'"serial": "{before.serial}", ', ""))
    databag = run_hook(juju, disk, "")
    assert before.serial in databag["extras"]


def test_long_crl_drops_only_expired_certificates():
    unexpired = {f"{number:040x}".replace("0", "f", 1): 5000 + number for number in range(3000)}
    kept = revocation.latest({**unexpired, "1": 999}, now=1000)
    assert revocation.parse_revoked_serials(revocation.to_text(kept)) == unexpired
    assert revocation.latest({"1": 999}, now=1000) == {"1": 999}
