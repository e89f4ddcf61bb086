"""The exporter with a real etcd: what it serves, and to whom."""

import http.client
import re
import socket
import ssl

import etcd_cluster
import pytest

from keeper.exporter import Exporter
from keeper.monitor import ClusterMonitor, Reachability
from relations import cos
from support import keeper_config
from support.any_record import replace

TOPOLOGY = {"juju_model": "m", "juju_model_uuid": "1", "juju_application": "etcd"}


LATER = {
    "etcd_archive_copy_age_seconds",
    "etcd_archive_interval_seconds",
    "etcd_archive_lag_seconds",
    "etcd_archive_proven_age_seconds",
    "etcd_archive_window_seconds",
    "etcd_backup_copy_age_seconds",
    "etcd_backup_last_error",
    "etcd_charm_data_check_problem",
    "etcd_charm_deadline_days",
    "etcd_charm_last_crash_timestamp_seconds",
    "etcd_charm_status",
    "etcd_network_peer_round_trip_time_seconds_bucket",
    "etcd_network_peer_round_trip_time_seconds_count",
    "etcd_network_peer_round_trip_time_seconds_sum",
    "etcd_standby_export_outdated",
    "etcd_standby_interval_seconds",
    "etcd_standby_lag_seconds",
    "etcd_standby_problem",
}
"""Metrics that are absent at first.

Each appears only after a failure, an archive upload, a copy to the secondary remote, etcd's first
probe of a peer, or the charm's first report of the unit's status to the keeper. The last
four appear only on a standby.
"""


@pytest.fixture
def three(cluster, tmp_path):
    """An exporter for the first of three members."""
    cluster.bootstrap(3)
    made = serve(cluster, tmp_path)
    yield made
    made.close()


@pytest.fixture
def exporter(cluster, tmp_path):
    """An exporter with no etcd behind it."""
    cluster.node()
    made = serve(cluster, tmp_path)
    yield made
    made.close()


def serve(cluster, folder) -> Exporter:
    (port,) = etcd_cluster.free_ports(1)
    tls = cluster.tls
    config = keeper_config.build(
        local=cluster.nodes[0].client_url,
        tls=tls,
        interval=60.0,
        retention="last=1",
        units=3,
        certificates={"peer": 2e9},
        certificates_from={"peer": 1e9},
        metrics_port=port,
    )
    path = folder / "keeper.json"
    keeper_config.write(path, config)
    watched = ClusterMonitor(lambda: None)

    def sight() -> Reachability | None:
        watched.poll(keeper_config.read(path))
        return watched.reachability

    made = Exporter(path, folder / "status.json", tls, sight)
    made.apply_config(keeper_config.read(path))
    return made


def port_of(exporter: Exporter) -> int:
    return exporter._inputs.load().config.monitoring.metrics_port


def scrape(exporter: Exporter, path: str = "/metrics", ca: str | None = None):
    context = ssl.create_default_context(cafile=ca) if ca else ssl._create_unverified_context()
    connection = http.client.HTTPSConnection(
        "127.0.0.1", port_of(exporter), timeout=10, context=context
    )
    connection.request("GET", path)
    answer = connection.getresponse()
    text = answer.read().decode()
    connection.close()
    return answer.status, text


def test_rules_and_dashboard_use_exported_metrics(cluster, three):
    cluster.client().put("a", "1")
    status, text = scrape(three, ca=str(cluster.tls.ca))
    assert status == 200
    there = set(re.findall(r"^([a-z_]\w+)[ {]", text, re.MULTILINE))
    rules = cos.alert_rules(TOPOLOGY, "etcd")["groups"]
    wanted = [rule["expr"] for group in rules for rule in group["rules"]]
    wanted.append(cos.dashboard())
    named = {name for each in wanted for name in re.findall(r"\b([a-z]+_\w+)\{", each)}
    assert named - there <= LATER


@pytest.mark.slow
def test_minimum_tls_version_is_enforced(cluster, three):
    older = ssl.create_default_context(cafile=str(cluster.tls.ca))
    older.maximum_version = ssl.TLSVersion.TLSv1_2

    def speak() -> str | None:
        with (
            socket.create_connection(("127.0.0.1", port_of(three)), 10) as raw,
            older.wrap_socket(raw, server_hostname="127.0.0.1") as spoken,
        ):
            return spoken.version()

    assert speak() == "TLSv1.2"
    config = three._inputs.load().config
    strict = replace(config, tls_min_version="TLS1.3")
    keeper_config.write(three._inputs.path, strict)
    with pytest.raises(ssl.SSLError, match="version"):
        speak()
    assert scrape(three, ca=str(cluster.tls.ca))[0] == 200
    keeper_config.write(three._inputs.path, config)


def test_metrics_count_the_members(three):
    _, text = scrape(three)
    lines = text.splitlines()
    assert "etcd_charm_members 3" in lines
    assert "etcd_charm_learners 0" in lines
    assert "etcd_charm_member_up 1" in lines
    assert 'etcd_charm_alarms{alarm="NOSPACE"} 0' in lines
    assert "etcd_charm_members_answering 3" in lines
    assert "etcd_charm_quorum_margin 1" in lines


@pytest.mark.slow
def test_dead_member_is_reported_by_others(cluster, three):
    cluster.nodes[2].stop()
    lines = scrape(three)[1].splitlines()
    assert f'etcd_charm_member_answers{{member="{cluster.nodes[2].name}"}} 0' in lines
    assert f'etcd_charm_member_answers{{member="{cluster.nodes[1].name}"}} 1' in lines
    assert "etcd_charm_members_answering 2" in lines
    assert "etcd_charm_quorum_margin 0" in lines


def test_metrics_are_served_while_etcd_is_down(cluster, three):
    cluster.nodes[0].stop()
    _, text = scrape(three)
    assert "etcd_charm_member_up 0" in text.splitlines()
    assert "etcd_charm_units 3" in text.splitlines()
    assert "etcd_server_has_leader" not in text


@pytest.mark.slow
def test_metrics_are_served_without_quorum(cluster, three):
    for node in cluster.nodes[1:]:
        node.stop()
    _, text = scrape(three)
    assert "etcd_charm_member_up 1" in text.splitlines()
    assert "etcd_charm_members 3" in text.splitlines()


def test_plaintext_is_rejected(exporter):
    connection = http.client.HTTPConnection("127.0.0.1", port_of(exporter), timeout=10)
    connection.request("GET", "/metrics")
    with pytest.raises((OSError, http.client.HTTPException)):
        connection.getresponse()
    assert scrape(exporter)[0] == 200


def test_idle_connection_does_not_block_scrapes(exporter):
    with socket.create_connection(("127.0.0.1", port_of(exporter))):
        assert scrape(exporter)[0] == 200


def test_exporter_listens_on_one_address_only(exporter):
    with pytest.raises(OSError):
        socket.create_connection(("127.0.0.2", port_of(exporter)), timeout=5)


def test_unknown_path_is_not_found(exporter):
    assert scrape(exporter, "/v3/kv/range")[0] == 404


@pytest.mark.slow
def test_port_change_is_applied(cluster, exporter):
    before = port_of(exporter)
    (port,) = etcd_cluster.free_ports(1)
    text = exporter._inputs.path.read_text().replace(str(before), str(port))
    exporter._inputs.path.write_text(text)
    exporter.apply_config(exporter._inputs.load())
    assert scrape(exporter)[0] == 200
    with pytest.raises(OSError):
        socket.create_connection(("127.0.0.1", before), timeout=5)


@pytest.mark.slow
def test_exporter_retries_a_port_that_is_in_use(cluster, exporter, caplog):
    (port,) = etcd_cluster.free_ports(1)
    text = exporter._inputs.path.read_text().replace(str(port_of(exporter)), str(port))
    with socket.create_server(("127.0.0.1", port)), caplog.at_level("INFO"):
        exporter._inputs.path.write_text(text)
        exporter.apply_config(exporter._inputs.load())
    assert "Cannot serve metrics" in caplog.text
    exporter.apply_config(exporter._inputs.load())
    assert scrape(exporter)[0] == 200
