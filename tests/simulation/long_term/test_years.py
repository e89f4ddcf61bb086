"""Twelve years in which no client is locked out. Set `SEED` to try another history."""

from __future__ import annotations

import pytest

from cluster.model import rotation_record
from simulation.long_term.clients import (
    OLD_COPY,
    DbClient,
    PinnedClient,
    Prometheus,
    TarballClient,
)
from simulation.long_term.easyrsa import EasyRsa
from simulation.long_term.events import Elections, Outage, Pause
from simulation.long_term.growth import Backups, Sizes
from simulation.long_term.member import LockedOutError
from simulation.long_term.world import SEED, World
from tls import ca, deadline, renewal


def test_one_unit_lasts_twelve_years(world):
    world.add(vault := DbClient(), TarballClient("alice", 3650), Pause(7.9, 8.2))
    world.run(9.9, longest_step=120)
    assert not world.obeyed
    world.run(12, longest_step=120)
    assert (vault.restarts, world.primary.leader.starts) == (1, 2)
    assert not world.announcements()


def test_easyrsa_renews_each_certificate_once(world):
    world.add(easyrsa := EasyRsa(), Backups())
    world.run(3.6, longest_step=100)
    assert easyrsa.issued == 3
    assert ["client_cert_requests" in each for each in world.obeyed] == [True]


@pytest.mark.slow
@pytest.mark.parametrize("external", [False, True], ids=["own-ca", "easyrsa"])
def test_three_units_last_twelve_years(tmp_path, monkeypatch, external):
    world = World(tmp_path, monkeypatch, SEED + external, units=3)
    choose = world.random.uniform
    # One of the two spans the renewal of the CAs, and the other that of EasyRSA's certificates.
    early, late = choose(0.9, 1.4), choose(7.3, 7.9)
    paused, off = (late, early) if external else (early, late)
    world.primary.options["authentication"] = True  # A `db` client keeps it from being automatic.
    world.add(*[EasyRsa()] * external, DbClient(), PinnedClient())
    world.add(TarballClient("alice", 365), TarballClient("bob", 3650), Prometheus("monitor", 900))
    world.add(
        Pause(paused, paused + 0.9), Outage(off, off + 1.02), Elections(), Backups(), Sizes()
    )
    world.run(12, longest_step=60)
    assert sum(OLD_COPY in each for each in world.obeyed) == 1
    assert all(member.status.startswith("Healthy") for member in world.primary.members)


@pytest.mark.slow
def test_forgotten_pause_is_announced(world):
    world.add(DbClient(), Pause(7, 99))
    world.run(12)
    assert any("paused=false" in each for each in world.obeyed)


@pytest.mark.slow
def test_application_that_never_renews_is_announced(world):
    world.add(PinnedClient(renews=False))
    world.run(5)
    assert len(world.obeyed) == 1


@pytest.mark.slow
def test_unresponsive_easyrsa_is_announced(world):
    world.add(easyrsa := EasyRsa())
    easyrsa.responds = False
    world.run((825 - 30) / 365)
    assert any("juju status easyrsa" in each for each in world.announcements())
    easyrsa.responds = True
    world.run(3)


@pytest.mark.slow
def test_years_fail_if_easyrsa_is_not_asked_again(world, monkeypatch):
    monkeypatch.setattr(renewal, "choose_marker", lambda *_: "")
    world.add(EasyRsa())
    with pytest.raises(LockedOutError, match=r"EasyRsa in year 2\..*server certificate"):
        world.run(12)


@pytest.mark.slow
def test_years_fail_if_an_expiring_ca_is_rotated(world, monkeypatch):
    def rotate(cas: ca.ClusterCAs, now: float) -> ca.ClusterCAs:
        for domain in rotation_record.DOMAINS:
            cas = cas.rotated(domain, None, "etcd", now)
        return cas

    monkeypatch.setattr(ca.ClusterCAs, "renewed", rotate)
    world.add(DbClient())
    with pytest.raises(LockedOutError, match=r"DbClient in year 8\..*server certificate"):
        world.run(12)


@pytest.mark.slow
def test_years_fail_if_the_notice_is_too_short(world, monkeypatch):
    monkeypatch.setattr(deadline, "NOTICE_DAYS", 29)
    world.add(EasyRsa())
    with pytest.raises(LockedOutError, match="client certificate"):
        world.run(12)
