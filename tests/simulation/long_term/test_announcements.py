"""Renewals and announcements alongside an operator's commands."""

from __future__ import annotations

import types

import pytest

from commands.security import list_client_certificates
from hook.certificates import operator_clients, scraper_clients
from simulation.long_term.clients import OLD_COPY, TarballClient
from simulation.long_term.world import DAY, YEAR, World
from tls import certificate, client_archive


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
    assert [len(skip(world, days * DAY)) for days in (7, 2)] == [0, 1]


def list_states(world: World) -> list[str]:
    with world.primary.unit() as (_, node):
        result = list_client_certificates._list_client_certificates(
            types.SimpleNamespace(node=node)
        )
    return [each["state"] for each in result.data]


@pytest.mark.parametrize("metrics", [False, True])
@pytest.mark.parametrize("ending", ["replace", "revoke", "wait"])
def test_expired_certificate_stays_until_it_is_dealt_with(world, ending, metrics):
    def issue(name: str, days: int):
        with world.primary.unit() as (_, node):
            if metrics:
                return scraper_clients.issue(node, name, days, "rsa")[1]
            return operator_clients.issue_certificate(node, name, days, "rsa")[1]

    world.patch.setattr(client_archive, "write_tarball", lambda *_: None)
    expired = issue("guest", 10)
    skip(world, 11 * DAY)
    issue("other", 365)
    (announced,) = skip(world, 28 * DAY)
    assert "key-type=rsa" in announced
    assert f"guest (serial {expired.serial[:8]}) expired on" in world.primary.leader.status
    assert list_states(world).count("expired") == 1
    if ending == "replace":
        issue("guest", 365)
    elif ending == "revoke":
        with world.primary.unit() as (_, node):
            operator_clients.revoke_certificates(node, expired.serial, "")
    assert not skip(world, 2 * DAY if ending == "wait" else 0)
    assert "expired" not in list_states(world)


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
