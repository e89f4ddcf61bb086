"""The planner's response to data that an operator has replaced by hand."""

from __future__ import annotations

import pytest

from cluster import plan
from cluster.analysis import unit_report
from cluster.model.unit_record import Unit
from cluster.model.view import Disk, KnownVoters, Policy, Service
from relations.peer import schema
from simulation.membership import check
from support.any_record import replace
from unit.cluster.views import changed, do, etcd, member, silent, view

FOREIGN = Disk(token="one", broken="it was replaced by hand", foreign=True)
RECOVER = "`juju run etcd/leader recover"


def among_healthy_members(service, **values):
    seen = etcd(1, 0, member(1, healthy=False), 2, service=service, local_id=None)
    return view(1, disk=FOREIGN, etcd=seen, **values)


@pytest.mark.parametrize("paused", [False, True])
def test_foreign_member_is_stopped(paused):
    assert do(among_healthy_members(Service.RUNNING, policy=Policy(paused=paused))) == ["Stop"]


def test_foreign_data_is_moved_aside_if_the_others_have_quorum():
    assert do(among_healthy_members(Service.FAILED)) == ["RemoveMember", "Stop", "SetAside"]


@pytest.mark.parametrize("service", [Service.STOPPED, Service.FAILED])
def test_foreign_majority_stays_in_place_and_every_unit_advises_recover(service):
    for me, disk in ((0, Disk(token="one")), (1, FOREIGN)):
        seen = view(me, disk=disk, etcd=silent(service if me else Service.RUNNING))
        for number in (1, 2):
            seen = changed(seen, number, foreign=True, broken=True, started=False)
        found = plan.plan(seen)
        assert do(seen) == [] and found.state is plan.State.CORRUPT
        assert "etcd/1 and etcd/2" in found.message and RECOVER in found.message


def test_stray_data_is_offered_when_no_unit_has_any():
    lost = view(disk=Disk(stray="/var/lib/etcd/member"), etcd=silent(Service.STOPPED))
    for number in range(3):
        lost = changed(lost, number, token=None, no_quorum=True, known_token="one")
    found = plan.plan(replace(lost, timers=(("silent:1", 0.0),)))
    assert "restore path=/var/lib/etcd/member dry-run=true" in found.message


@pytest.mark.parametrize(
    "listed",
    [
        [replace(member(0), peer_urls=("http://localhost:2380",))],  # etcdutl's default
        [member(0), replace(member(1), name="Added_by.hand")],
    ],
)
def test_members_from_etcds_tools_keep_the_databag_readable(listed):
    seen = etcd(0, *listed)
    voters = unit_report.observed_voters(seen, view().generation, view().units, KnownVoters())
    report = unit_report.describe_unit(
        *(Unit("etcd/0"), seen, Disk(token="one"), voters),
        committed=view().generation,
        proposal=None,
    )
    assert schema.decode_unit("etcd/0", {"unit": schema.encode_unit(report)}) == report


@pytest.mark.usefixtures("untraced")
def test_histories_with_data_replaced_by_hand_converge():
    outcomes = {seed: check.play(seed, verbs=check.BY_HAND) for seed in range(20)}
    assert {seed: why for seed, why in outcomes.items() if why} == {}
