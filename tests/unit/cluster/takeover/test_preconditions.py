"""Each precondition of a takeover fails for its own cause, and for no other."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.model.view import Alarm, Member, Releases
from cluster.takeover import preconditions
from cluster.takeover.preconditions import Joiner, OldCluster
from support.any_record import replace

MIB, GIB = 1 << 20, 1 << 30
UNIT = Joiner("etcd", Releases("3.6.16-b", "3.6.16-b", bundled=("3.5.35-b",)), 2 * GIB, 10 * GIB)


def member(number: int, **values: Any) -> Member:
    urls = (f"https://old{number}:2380",), (f"https://old{number}:2379",)
    base = Member(number, f"etcd{number}", *urls, healthy=True, version="3.5.16", size=100 * MIB)
    return replace(base, **values)


def cluster(*members: Member, **values: Any) -> OldCluster:
    return OldCluster(7, members or (member(1), member(2)), **{"quota": 2 * GIB, **values})


def with_second(**values: Any) -> OldCluster:
    return cluster(member(1), member(2, **values))


def failed(old: OldCluster, **values: Any) -> dict[str, str]:
    checks = preconditions.check_all(old, replace(UNIT, **values))
    return {check.name: check.message for check in checks if not check.ok}


@pytest.mark.parametrize(
    ("old", "unit"),
    [
        (cluster(), {}),
        (cluster(authentication=True, v2_keys=()), {}),
        (with_second(name="etcd-main-0", version="3.5.9"), {}),
        (cluster(member(1, version="3.6.0")), {}),
        (cluster(member(1, version="3.4.3")), {"releases": Releases("3.6.16-b", "3.4.37-r")}),
        (cluster(quota=0), {"quota": GIB, "free_bytes": 556 * MIB}),
    ],
)
def test_suitable_cluster_passes(old: OldCluster, unit: dict[str, Any]):
    assert failed(old, **unit) == {}


@pytest.mark.parametrize(
    ("old", "unit", "name", "detail"),
    [
        (cluster(managed=True), {}, "owner", "snapshot"),
        (with_second(name="etcd-2"), {}, "owner", "etcd-2"),
        (with_second(name="my-etcd-2"), {"application": "my-etcd"}, "owner", "my-etcd-2"),
        (with_second(learner=True), {}, "members", "etcd2"),
        (with_second(name="", client_urls=(), version=""), {}, "members", "joining"),
        (with_second(peer_urls=("http://old2:2380",)), {}, "members", "http://old2:2380"),
        (with_second(client_urls=("http://old2:2379",)), {}, "members", "http://old2:2379"),
        (with_second(healthy=False), {}, "members", "etcd2"),
        (with_second(diverged=True), {}, "members", "etcd2"),
        (
            cluster(member(1), member(2, healthy=False, version=""), client_errors={2: "refused"}),
            {},
            "client-port",
            "etcd2: refused",
        ),
        (cluster(peer_errors={2: "refused"}), {}, "peer-port", "etcd2: refused"),
        (cluster(authentication=True, root_error="denied"), {}, "authentication", "denied"),
        (cluster(alarms=(Alarm(1, "NOSPACE"), Alarm(2, "NOSPACE"))), {}, "alarms", "a NOSPACE a"),
        (with_second(version="3.6.0"), {}, "release", "3.5 and 3.6"),
        (cluster(member(1, version="")), {}, "release", "no known version"),
        (cluster(member(1, version="3.3.25")), {}, "release", "no learners"),
        (cluster(member(1, version="3.4.30")), {}, "release", "juju attach-resource etcd"),
        (cluster(v2_keys=("/coreos.com",)), {}, "v2-data", "/coreos.com"),
        (cluster(quota=8 * GIB), {}, "quota", f"quota-backend-bytes={8 * GIB}`"),
        (cluster(member(1, size=2 * GIB), quota=0), {}, "quota", f"={3 * GIB}`"),
        (cluster(), {"free_bytes": 556 * MIB - 1}, "disk", "556 MiB"),
    ],
)
def test_fault_fails_one_check(old: OldCluster, unit: dict[str, Any], name: str, detail: str):
    found = failed(old, **unit)
    assert list(found) == [name]
    assert detail in found[name]
