"""What an operator may see of an application on which nothing goes wrong."""

import json
import re

from cluster_under_test import Cluster

SUGGESTS_FAULT = re.compile(
    r"`|blocked|cannot|degraded|error|fail|firewall|\bfix|hung|\blost|no quorum|no raft leader"
    r"|not responding|stopped|unreachable",
    re.IGNORECASE,
)
DUMP = re.compile(r"\w\(\w+=|[{}]|\['")
LONGEST_LINE = 160  # characters


def read_statuses(cluster: Cluster, since: float = 0) -> list[tuple[str, str, str]]:
    """Return the unit, status and message of each workload status since a Unix time."""
    return [
        (unit, entry["status"], entry["message"])
        for unit in cluster.units()
        for entry in json.loads(
            cluster.juju.cli("show-status-log", unit, "-n", "5000", "--format=json")
        )
        if entry["kind"] == "workload" and entry["since"] >= since
    ]


def read_log(cluster: Cluster) -> list[tuple[str, str, str]]:
    """Return the unit, level and message of each line that the charm wrote, except at DEBUG."""
    line = rf"(INFO|WARNING|ERROR|CRITICAL) unit\.({cluster.app}/\d+)\.\S+ (.*)"
    found = re.findall(line, cluster.juju.debug_log())
    return [(unit, level, message) for level, unit, message in found]


def check_calm(cluster: Cluster) -> None:
    """Assert that nothing suggested a fault, and that the log is made of short sentences."""
    statuses, log = read_statuses(cluster), read_log(cluster)
    print(*map(" ".join, [*dict.fromkeys(statuses), *log]), sep="\n")
    assert statuses and any("Starting etcd" in message for *_, message in log)
    alarming = [
        (unit, kind, message)
        for unit, kind, message in dict.fromkeys([*statuses, *log])
        if kind not in ("active", "maintenance", "waiting", "INFO")
        or SUGGESTS_FAULT.search(message)
        or DUMP.search(message)
        or len(message) > LONGEST_LINE
    ]
    assert not alarming, alarming
