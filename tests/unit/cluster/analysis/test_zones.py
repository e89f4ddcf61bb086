"""Availability zones of members, and the warning about them."""

from __future__ import annotations

import types

import pytest

from cluster.analysis import zones
from cluster.model.unit_record import Unit
from cluster.model.view import Member
from commands.members import member_list
from hook.lifecycle.admin_command import AdminConfig
from relations.peer import schema
from support import fake_host
from support.any_record import replace


def placed(layout: str) -> tuple[list[Member], list[Unit]]:
    """Return a member and a unit for each letter, which is its zone. `-` means no zone."""
    members = [Member(n + 1, f"etcd-{n}", ()) for n in range(len(layout))]
    return members, [Unit(f"etcd/{n}", zone=zone.strip("-")) for n, zone in enumerate(layout)]


@pytest.mark.parametrize("layout", ["", "a", "aaa", "---", "abc", "aabbc", "aab-", "abcd"])
def test_no_warning_if_safe_or_unknown(layout):
    assert zones.warning(*placed(layout)) == ""


@pytest.mark.parametrize(
    ("layout", "named"), [("aab", "a"), ("ab", "a or b"), ("abbbc", "b"), ("abcc", "c")]
)
def test_warning_names_zone_whose_loss_would_cost_quorum(layout, named):
    assert f"zone {named} would" in zones.warning(*placed(layout))


def test_learner_does_not_count_for_zone_warning():
    members, units = placed("abca")
    members[3] = replace(members[3], learner=True)
    assert zones.warning(members, units) == ""


def test_zone_of_member_comes_from_unit_that_now_has_its_disk():
    assert zones.by_member([Member(7, "etcd-0", ())], [Unit("etcd/5", member_id=7, zone="b")]) == {
        7: "b"
    }


def test_zone_round_trips_through_the_databag():
    unit = Unit("etcd/0", zone="eu-west-1a")
    assert schema.decode_unit("etcd/0", {"unit": schema.encode_unit(unit)}) == unit


@pytest.mark.parametrize(("layout", "shown"), [("aab", ["a", "a", "b"]), ("---", [None] * 3)])
def test_member_list_shows_zones_if_any(layout, shown):
    members, units = placed(layout)
    client = types.SimpleNamespace(observe=lambda: types.SimpleNamespace(members=members))
    result = member_list.member_list(fake_host.create(client, config=AdminConfig((), units=units)))
    assert [each["zone"] for each in result.data] == shown
    assert ("Zones:" in result.text) == ("warning" in result.results) == any(shown)
