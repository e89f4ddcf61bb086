"""The order of advisories, how the status shows them, and those on size and memory."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import memory
from cluster.model import advisory, versions
from cluster.model.advisory import Advisory, Topic
from unit.cluster.views import changed, etcd, member, unit, view

MIB, GIB = 1 << 20, 1 << 30
IDLE, CRASH = Advisory(Topic.NO_EFFECT, "idle"), Advisory(Topic.CRASHES, "crash", "Remedy")


@pytest.mark.parametrize(
    ("message", "found", "active", "expected"),
    [
        ("Healthy", [Advisory(Topic.REPAIR, "")], True, "Healthy"),
        ("Healthy", [IDLE], True, "Healthy; idle"),
        ("Healthy", [IDLE, CRASH], True, "Healthy; crash; for 1 more, run `juju run e/1 health`"),
        ("No quorum", [IDLE, CRASH], False, "No quorum; crash. See `juju run e/1 health`"),
        ("Down: crash", [CRASH], False, "Down: crash"),
    ],
)
def test_status_shows_the_first_advisory(message, found, active, expected):
    assert advisory.add_to_status(message, found, "e/1", active=active) == expected


@pytest.mark.parametrize(
    ("members", "planned", "warned"), [(1, 1, False), (2, 2, True), (2, 3, False), (3, 3, False)]
)
def test_only_a_planned_size_of_two_is_pointed_out(members, planned, warned):
    numbers = range(members)
    found = plan.plan(
        view(units=tuple(map(unit, numbers)), etcd=etcd(0, *map(member, numbers)), planned=planned)
    )
    assert [each.topic for each in found.advisories] == [Topic.TWO_MEMBERS] * warned


@pytest.mark.parametrize("release", [*sorted(versions.FAULTY_BUILDS), "3.6.18-0123456789ab"])
@pytest.mark.parametrize("healthy", [True, False])
def test_unit_with_a_faulty_build_is_named(release, healthy):
    seen = view(etcd=etcd(0, 0, 1, member(2, healthy=healthy)))
    found = plan.plan(changed(seen, 1, release=release)).advisories
    named = ["etcd/1" in each.message for each in found if each.topic is Topic.FAULTY_BUILD]
    assert named == [True] * (release in versions.FAULTY_BUILDS)


@pytest.mark.parametrize(
    ("total", "database", "advised"),
    [
        (0, GIB, ""),
        (256 * MIB, MIB, ""),
        (GIB, 400 * MIB, ""),
        (GIB, 500 * MIB, "3 GiB"),
        (3830 * MIB, 2 * GIB, "5 GiB"),  # a machine of 4 GiB
        (8 * GIB, 8 * GIB, "12 GiB"),
        (12 * GIB, 8 * GIB, ""),
    ],
)
def test_memory_is_compared_with_the_database(total, database, advised):
    message = memory.describe_shortage(memory.Memory(total, database), "etcd/0").message
    assert message.endswith(advised) if advised else not message
