"""A standby follows for twelve years with its first export, and is then promoted."""

from __future__ import annotations

import pytest

from backup.standby.follower import Follower
from hook.certificates import operator_clients
from simulation.long_term.clients import DbClient, TarballClient
from simulation.long_term.events import Pause
from simulation.long_term.member import LockedOutError
from simulation.long_term.standby import NotFollowingError, Standby
from simulation.long_term.world import START, YEAR, World


@pytest.fixture
def world(tmp_path, monkeypatch) -> World:
    return World(tmp_path, monkeypatch, seed=1, units=1)


@pytest.mark.parametrize("years", [1.6, pytest.param(12, marks=pytest.mark.slow)])
def test_standby_is_promoted_after_years(world, years):
    world.add(alice := TarballClient("alice", 3650), standby := Standby(), Pause(7.9, 8.2))
    world.add(bob := TarballClient("bob", 3650), DbClient())
    world.run(years, longest_step=120)
    world.participants.remove(alice)
    with world.primary.unit() as (_, node):
        operator_clients.revoke_certificates(node, "", "alice")
    standby.promote()
    standby.site.connect(bob.ca, bob.cert)
    with pytest.raises(LockedOutError, match="revoked"):
        standby.site.connect(alice.ca, alice.cert)

    with standby.site.unit() as (_, node):
        operator_clients.revoke_certificates(node, "", "bob")
    world.settle()
    with pytest.raises(LockedOutError, match="revoked"):
        standby.site.connect(bob.ca, bob.cert)
    assert not [each for each in world.obeyed if "standby" in each]


@pytest.mark.slow
def test_years_fail_if_the_standby_learns_no_new_key(world, monkeypatch):
    monkeypatch.setattr(Follower, "fetch_update", lambda _: None)
    world.add(Standby())
    with pytest.raises(NotFollowingError, match="not signed"):
        world.run(12)
    assert 1 < (world.now - START) / YEAR < 2
