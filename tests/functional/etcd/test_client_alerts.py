"""Evaluates the alerts about what clients see with promtool, on etcd's own metrics."""

import pytest
from alert_scenarios import BEFORE, MINUTES, firing

pytestmark = pytest.mark.needs("promtool from apt")

GIB = 1 << 30


class Member:
    """One unit. Each series grows by its rate per minute, during `minutes` minutes."""

    def __init__(self, rates: dict[str, float], minutes: int = MINUTES):
        self.rates, self.minutes = rates, minutes

    def pages(self, minute: int) -> dict[int, str]:
        elapsed = min(max(minute - BEFORE, 0), self.minutes)
        lines = ["etcd_charm_member_up 1", f"etcd_server_quota_backend_bytes {8 * GIB}"]
        lines += [f"{name} {rate * elapsed}" for name, rate in self.rates.items()]
        return {0: "\n".join(lines)}


def requests(method: str, code: str) -> dict[str, float]:
    name = 'grpc_server_handled_total{{grpc_method="{}",grpc_code="{}"}}'.format
    return {name("Range", "OK"): 95, name(method, code): 5}


def durations(method: str, slow: int) -> dict[str, float]:
    name = 'grpc_server_handling_seconds_bucket{{grpc_method="{}",le="{}"}}'.format
    counts = {"0.1": 100 - slow, "0.5": 100 - slow, "1": 100, "+Inf": 100}
    return {name(method, limit): count for limit, count in counts.items()}


def round_trips(seconds: float) -> dict[str, float]:
    name = 'etcd_network_peer_round_trip_time_seconds_{}{{To="{}"}}'.format
    slow = {name("count", "a"): 2, name("sum", "a"): 2 * seconds}
    return {name("count", "b"): 2, name("sum", "b"): 0.002, **slow}


FAULTS = {
    "EtcdFailedRequests": requests("Txn", "Unavailable"),
    "EtcdSlowRequests": durations("Range", 5),
    "EtcdFailedProposals": {"etcd_server_proposals_failed_total": 10},
    "EtcdSlowPeers": round_trips(0.2),
    "EtcdDatabaseFillingUp": {
        "etcd_mvcc_db_total_size_in_bytes": GIB / 10,
        "etcd_debugging_mvcc_keys_total": 1000,
    },
    "EtcdLeaderChanges": {
        "etcd_server_leader_changes_seen_total": 1,
        "process_start_time_seconds": 60,
    },
}
HARMLESS = {
    **requests("Watch", "Unavailable"),
    **requests("Put", "PermissionDenied"),
    **durations("Range", 0),
    **durations("Defragment", 100),
    **round_trips(0.11),
    "etcd_mvcc_db_total_size_in_bytes": GIB / 100,
}


@pytest.mark.parametrize("alert", FAULTS)
def test_lasting_fault_fires_its_alert(tmp_path, alert):
    assert firing(tmp_path, Member(FAULTS[alert]), {alert}, MINUTES - 1) == ""


def test_short_faults_never_fire(tmp_path):
    rates = {name: rate for each in FAULTS.values() for name, rate in each.items()}
    rates["etcd_mvcc_db_total_size_in_bytes"] = GIB  # an import
    assert firing(tmp_path, Member(rates, 3), set(), *range(MINUTES)) == ""


def test_ordinary_traffic_fires_nothing(tmp_path):
    assert firing(tmp_path, Member(HARMLESS), set(), MINUTES - 1) == ""


def test_growth_that_compactions_do_not_stop_fires(tmp_path):
    rates = {
        "etcd_mvcc_db_total_size_in_bytes": GIB / 10,
        "etcd_debugging_mvcc_compact_revision": 1,
    }
    assert firing(tmp_path, Member(rates), {"EtcdDatabaseFillingUp"}, MINUTES - 1) == ""


class History:
    """A client overwrites its keys for 100 minutes. Then `in_use` of the quota stays in use."""

    def __init__(self, in_use: float):
        self.in_use = in_use

    def pages(self, minute: int) -> dict[int, str]:
        full = minute >= 100
        size = 0.93 if full else 0.0075 * minute
        values = {
            "etcd_charm_member_up": 1,
            "etcd_server_quota_backend_bytes": GIB,
            "etcd_mvcc_db_total_size_in_bytes": size * GIB,
            "etcd_mvcc_db_total_size_in_use_in_bytes": (self.in_use if full else size) * GIB,
            "etcd_debugging_mvcc_keys_total": 20,
            "etcd_debugging_mvcc_compact_revision": minute // 20 if full else 0,
        }
        return {0: "\n".join(f"{name} {value}" for name, value in values.items())}


def test_history_that_the_charm_discards_fires_nothing(tmp_path):
    assert firing(tmp_path, History(0.7), set(), *range(0, 150, 2)) == ""


def test_data_near_the_quota_fires(tmp_path):
    assert firing(tmp_path, History(0.92), {"EtcdDatabaseNearQuota"}, 130) == ""


def test_elections_without_restarts_fire(tmp_path):
    rates = {"etcd_server_leader_changes_seen_total": 1, "process_start_time_seconds": 0}
    assert firing(tmp_path, Member(rates, 4), {"EtcdLeaderChanges"}, BEFORE + 12) == ""


class Upgrade:
    """Three members restart twice each. At worst, each is the raft leader when its turn comes."""

    def pages(self, minute: int) -> dict[int, str]:
        started, seen = [0, 0, 0], [9, 9, 9]
        for turn in range(min(minute - BEFORE, 6)):
            seen = [count + 1 for count in seen]
            started[turn % 3], seen[turn % 3] = turn + 1, 1
        return {
            unit: f"etcd_charm_member_up 1\nprocess_start_time_seconds {started[unit]}\n"
            f"etcd_server_leader_changes_seen_total {seen[unit]}"
            for unit in range(3)
        }


def test_handovers_of_an_upgrade_never_fire(tmp_path):
    assert firing(tmp_path, Upgrade(), set(), *range(MINUTES)) == ""
