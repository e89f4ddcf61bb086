"""Renewals and announcements alongside an operator's commands."""

from __future__ import annotations

import pytest

from hook.certificates import operator_clients
from tls import certificate
from years.clients import OLD_COPY, TarballClient
from years.world import DAY, YEAR, World


def skip(world: World, seconds: float) -> list[str]:
    """Let time pass without hooks, then run them, and return the announcements."""
    world.now += seconds
    world.settle(checked=False)
    return world.announcements()


def finish_rotation(world: World) -> None:
    with world.primary.unit() as (_, node):
        node.peers.end_overlap(world.now)


def test_certificate_is_announced_until_revoked_despite_a_shared_name(world):
    world.add(TarballClient("operator", 365))
    skip(world, 60 * DAY)
    world.add(TarballClient("operator", 365))
    assert len(skip(world, 275 * DAY)) == 1
    with world.primary.unit() as (_, node):
        first = operator_clients.issued_certificates(node)[-1]
        operator_clients.revoke_certificates(node, first.serial, "")
    assert not skip(world, 0)


def test_short_lived_certificate_is_announced_late(world):
    world.add(TarballClient("guest", 10))
    assert [len(skip(world, days * DAY)) for days in (7, 2, 2)] == [0, 1, 0]


@pytest.mark.slow
def test_only_a_timely_confirmation_ends_the_request_to_restart(world):
    for to_renewal, to_notice in ((8.1, 1.85), (6.2, 1.9)):
        skip(world, to_renewal * YEAR)
        finish_rotation(world)
        (announced,) = skip(world, to_notice * YEAR)
        assert OLD_COPY in announced
        finish_rotation(world)
        assert not skip(world, 0)


@pytest.mark.slow
def test_rotation_after_a_renewal_replaces_only_the_old_key(world):
    def states() -> dict[str, str]:
        with world.primary.unit() as (_, node):
            return {each.name: state for each, state in operator_clients.certificate_states(node)}

    world.add(TarballClient("first", 3650))
    skip(world, 8.1 * YEAR)
    world.add(renewed := TarballClient("renewed", 365))
    assert len(certificate.split(renewed.ca)) == 1
    with world.primary.unit() as (_, node):
        node.peers.rotate("client")
    world.settle()
    assert "restart" in world.primary.leader.status
    world.add(rotated := TarballClient("rotated", 365))
    assert set(states().values()) == {"believed"}
    assert not skip(world, 2 * DAY)
    assert states() == {"first": "replaced", "renewed": "replaced", "rotated": "believed"}
    rotated.check()
