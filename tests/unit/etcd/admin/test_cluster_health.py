"""The health report, as text and as action results."""

from __future__ import annotations

import re

import pytest

from cluster.model import view
from cluster.model.view import Alarm, Member
from etcd.admin.health import EndpointHealth, Health
from etcd.client import responses
from support.any_record import replace

URLS = [f"https://198.18.0.1{i}:2379" for i in range(3)]
MEMBERS = tuple(
    Member(10 + i, f"etcd-{i}", (f"https://198.18.0.1{i}:2380",), (URLS[i],), healthy=True)
    for i in range(3)
)
STATUSES = tuple(
    responses.EndpointStatus(url, 10 + i, 7, "3.5.16", 20480, 16384, 10, False, 2, 9, 9, (), 0.002)
    for i, url in enumerate(URLS)
)
HEALTHY = Health(
    members=MEMBERS,
    cluster_id=7,
    leader=10,
    endpoints=tuple(EndpointHealth(url, True, 0.0031) for url in URLS),
    statuses=STATUSES,
    alarms=(),
    quota=8 * 1024**3,
    certificate_days={"server": 300},
)


def test_healthy_text_and_results_agree():
    assert HEALTHY.healthy
    words, keys = HEALTHY.to_text(), HEALTHY.to_results()
    assert words.splitlines()[0] == "cluster is healthy"
    assert "3 voters, leader etcd-0, raft term 2, raft index 9" in words
    assert "the server certificate, in 300 days" in words
    assert keys["healthy"] == "true" and keys["members"] == "3" and keys["alarms"] == "none"
    assert keys["leader"] == "etcd-0" and keys["cluster-id"] == "7"
    assert keys["endpoint.etcd-1.health"] == "healthy"
    assert keys["endpoint.etcd-1.latency-ms"] == "3.1"
    assert keys["certificate-days.server"] == "300"
    assert all(isinstance(value, str) for value in keys.values())


@pytest.mark.parametrize(("free", "warned"), [(17 * 1024**3, False), (9 * 1024**3, True)])
def test_free_disk_space_below_quota_gives_a_warning(free: int, warned: bool):
    report = replace(HEALTHY, free=free)
    assert ("will run short" in report.to_text()) is warned
    assert report.to_results()["disk-free"] == str(free)


def test_problems_are_listed():
    endpoints = (
        *HEALTHY.endpoints[:2],
        EndpointHealth(URLS[2], False, 0.0, "no answer"),
    )
    alarm = Alarm(11, "NOSPACE")
    sick = replace(HEALTHY, endpoints=endpoints, alarms=(alarm,), problem="no leader")
    assert not sick.healthy
    assert "cluster is unhealthy: no leader" in sick.to_text()
    assert f"{URLS[2]} is unhealthy: no answer" in sick.to_text()
    assert "alarm NOSPACE on etcd-1" in sick.to_text()
    assert sick.to_results()["alarms"] == "NOSPACE:etcd-1"
    assert sick.to_results()["problem"] == "no leader"


@pytest.mark.parametrize("names", [(), ("", "", ""), ("By_Hand", "a.b", "https://x"), ("a", "a")])
def test_result_keys_are_valid_for_any_names(names):
    members = tuple(
        replace(member, name=name) for member, name in zip(MEMBERS, names, strict=False)
    )
    keys = replace(HEALTHY, members=members).to_results()
    assert all(re.fullmatch(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?", key) for key in keys), keys
    assert sum(key.endswith(".url") for key in keys) == len(HEALTHY.endpoints)


def test_learner_or_empty_member_list_is_unhealthy():
    learner = replace(MEMBERS[2], learner=True)
    assert not replace(HEALTHY, members=(*MEMBERS[:2], learner)).healthy
    assert not replace(HEALTHY, members=(), endpoints=()).healthy


def test_mixed_versions_are_listed():
    new = replace(STATUSES[2], version="3.6.8", storage_version="3.6.0")
    mixed = replace(HEALTHY, statuses=(*STATUSES[:2], new), cluster_version="3.5.0")
    lines, keys = mixed.to_text().splitlines(), mixed.to_results()
    assert (
        "members run different versions: etcd 3.5.16 on etcd-0, etcd-1; etcd 3.6.8 on etcd-2"
        in lines
    )
    assert "cluster version 3.5.0, storage version 3.6.0" in lines
    assert keys["cluster-version"] == "3.5.0" and keys["version"] == "3.5.16"
    assert keys["endpoint.etcd-2.version"] == "3.6.8"
    assert keys["endpoint.etcd-2.storage-version"] == "3.6.0"
    assert "endpoint.etcd-1.storage-version" not in keys


def test_single_version_is_not_listed():
    words = replace(HEALTHY, cluster_version="3.5.0").to_text()
    assert "different versions" not in words and "cluster version" not in words


def test_lagging_cluster_version_is_listed():
    assert "cluster version 3.4.0" in replace(HEALTHY, cluster_version="3.4.0").to_text()


@pytest.mark.parametrize(
    ("changes", "last_status", "expected"),
    [
        ({}, "backups", "backups"),
        ({}, "quorum-lost", "healthy"),
        ({"problem": "no quorum", "quorum": False}, "healthy", "quorum-lost"),
        ({"problem": "no quorum", "quorum": False}, "restoring", "restoring"),
        ({"leader": None}, "backups", "degraded"),
        ({"alarms": (view.UNATTRIBUTED_CORRUPT,)}, "healthy", "different"),
    ],
)
def test_reason_key_matches_health_result(changes, last_status, expected):
    assert replace(HEALTHY, **changes).reason(last_status) == expected


def test_alarms_are_unknown_if_they_cannot_be_listed():
    keys = replace(HEALTHY, alarms=None).to_results()
    assert (keys["healthy"], keys["alarms"]) == ("false", "unknown")
    assert keys["problem"]
