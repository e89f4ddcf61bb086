"""The contents of the metrics page."""

from __future__ import annotations

import contextlib
import math
import pathlib
import re
import socket
import ssl
import threading

import pytest
import yaml

from backup.archiver_status import ArchiverStatus
from cluster.model.unit_record import Fault
from keeper import exporter, metrics
from keeper.monitor import Reachability
from support import keeper_config, memory_store
from support.any_record import replace

NOW = 1_795_000_000.0
CONFIG = keeper_config.build(
    interval=3600.0,
    retention="last=1",
    units=3,
    certificates={"peer": NOW + 20 * 86400, "server": NOW - 86400, "client": NOW + 86400},
    certificates_from={"peer": NOW - 60 * 86400, "server": NOW - 9 * 86400},
)
STATUS = keeper_config.healthy_status(NOW, count=4, unchanged_at=NOW - 60, checked_at=NOW - 9)
HEAD = STATUS.scheduler.revision
SEEN = metrics.EtcdMetrics("etcd_server_has_leader 1\n", 3, 1, {"CORRUPT": 0, "NOSPACE": 2})


def page(config=CONFIG, status=STATUS, seen=SEEN, archived=None) -> dict[str, float]:
    text = metrics.render(config, status, seen, NOW, archived=archived)
    lines = [line for line in text.splitlines() if not line.startswith("#")]
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines)}


def test_metrics_match_keeper_status():
    found = page()
    assert found["etcd_backup_age_seconds"] == 600
    assert found["etcd_backup_exposed_seconds"] == 60
    assert found["etcd_backup_revision_lag"] == 10
    assert found["etcd_backup_proven_age_seconds"] == 7200
    assert found["etcd_backup_worst_case_seconds"] == STATUS.worst_case == 3620
    assert found["etcd_backup_holder"] == 1
    assert found["etcd_charm_units"] == found["etcd_charm_members"] == 3
    assert found["etcd_charm_learners"] == 1
    assert found['etcd_charm_certificate_days{certificate="peer"}'] == 20
    assert found['etcd_charm_certificate_days{certificate="server"}'] == -1
    assert found['etcd_charm_certificate_left_ratio{certificate="peer"}'] == 0.25
    assert found['etcd_charm_certificate_left_ratio{certificate="server"}'] == -0.125
    assert 'etcd_charm_certificate_left_ratio{certificate="client"}' not in found
    assert found['etcd_charm_alarms{alarm="NOSPACE"}'] == 2
    assert found["etcd_server_has_leader"] == 1


@pytest.mark.parametrize(
    ("archive", "seconds", "revisions"),
    [
        (ArchiverStatus(), 60, 10),
        (ArchiverStatus(at=NOW - 1, head=HEAD, stored=HEAD, stored_until=NOW - 1), 1, 0),
        (ArchiverStatus(at=NOW, head=HEAD, stored=HEAD - 2, stored_until=NOW - 7), 7, 2),
        (ArchiverStatus(at=NOW, head=HEAD, stored=1, stored_until=NOW - 900), 60, 10),
        (ArchiverStatus(at=NOW, head=HEAD + 50, stored=HEAD), 60, 50),
        (ArchiverStatus(at=NOW, head=HEAD, stored=HEAD, gap_end=HEAD), 60, 10),
    ],
    ids=["none", "complete", "behind", "behind the backup", "starting", "gap"],
)
def test_unsaved_writes_count_the_archive(archive, seconds, revisions):
    found = page(archived=archive)
    assert found["etcd_charm_saved_timestamp_seconds"] == NOW - seconds
    assert found["etcd_charm_unsaved_revisions"] == revisions
    assert found["etcd_charm_saved_checked_timestamp_seconds"] == NOW - 9


@pytest.mark.parametrize(
    "changes", [{"status": keeper_config.status()}, {"config": replace(CONFIG, remote="")}]
)
def test_nothing_is_saved_without_a_backup(changes):
    found = page(**changes, archived=ArchiverStatus(at=NOW))
    assert found["etcd_charm_saved_timestamp_seconds"] == 0
    assert found["etcd_charm_unsaved_revisions"] == math.inf


@pytest.mark.parametrize("name", ["etcd_backup_revision_lag", "etcd_charm_unsaved_revisions"])
def test_count_of_revisions_is_never_negative_or_guessed(name):
    assert page(status=replace(STATUS, newest_revision=STATUS.scheduler.revision + 59))[name] == 0
    assert name not in page(status=replace(STATUS, revision=0))
    assert name not in page(status=replace(STATUS, role="blind"))


def test_unreachable_member_is_exported():
    answers = {"etcd-0": True, "etcd-1": False, "etcd-2": True}
    sight = Reachability(answers, ("etcd-1",), 3, 2)
    lines = metrics.render(CONFIG, STATUS, SEEN, NOW, sight=sight).splitlines()
    assert 'etcd_charm_member_answers{member="etcd-1"} 0' in lines
    assert 'etcd_charm_member_answers{member="etcd-2"} 1' in lines
    assert "etcd_charm_members_answering 2" in lines
    assert "etcd_charm_quorum_margin 0" in lines


def test_no_member_metrics_before_first_poll():
    assert not [name for name in page() if "answer" in name or "margin" in name]


def test_free_space_is_exported_without_etcd():
    lines = metrics.render(CONFIG, STATUS, None, NOW, free=5).splitlines()
    assert "etcd_charm_disk_free_bytes 5" in lines
    assert CONFIG.workspace.free_bytes


def test_age_metrics_are_infinite_without_backups():
    found = page(status=keeper_config.status(role="holder", interval=3600.0))
    for name in ("age_seconds", "exposed_seconds", "revision_lag", "proven_age_seconds"):
        assert found[f"etcd_backup_{name}"] == math.inf


@pytest.mark.parametrize("changes", [{"interval": 0.0}, {"remote": ""}])
def test_only_interval_is_exported_when_backups_are_off(changes):
    found = page(replace(CONFIG, **changes))
    assert [name for name in found if "backup" in name] == ["etcd_backup_interval_seconds"]
    assert found["etcd_backup_interval_seconds"] == 0


def test_backup_metrics_are_exported_without_etcd():
    found = page(seen=None)
    assert found["etcd_charm_member_up"] == 0
    assert "etcd_charm_members" not in found
    assert found["etcd_backup_age_seconds"] == 600


def test_error_labels_are_escaped():
    status = replace(STATUS, error='no "space"\nat \\ all', failures=2)
    text = metrics.render(CONFIG, status, None, NOW)
    wanted = r'etcd_backup_last_error{of="backup",error="no \"space\"\nat \\ all"} 1'
    assert wanted in text.splitlines()
    assert 'of="proof"' not in text


def test_unconfigured_keeper_reports_etcd_down():
    found = page(None, keeper_config.status(), None)
    assert {name: value for name, value in found.items() if "fault" not in name} == {
        "etcd_charm_member_up": 0,
        "etcd_charm_member_closed": 0,
        "etcd_charm_paused": 0,
        "etcd_charm_crashes": 0,
        "etcd_backup_interval_seconds": 0,
    }


def test_blocked_clients_suppress_down_alert():
    text = metrics.render(CONFIG, STATUS, None, NOW, closed=True)
    assert "\netcd_charm_member_up 0\n" in text and "\netcd_charm_member_closed 1\n" in text
    alerts = pathlib.Path(metrics.__file__).parents[1] / "cos" / "alerts.yaml"
    (down,) = (
        rule["expr"]
        for group in yaml.safe_load(alerts.read_text())["groups"]
        for rule in group["rules"]
        if rule["alert"] == "EtcdMemberDown"
    )
    assert re.search(r"== 0\s+unless etcd_charm_member_closed.* == 1$", down)


def test_every_family_has_help_and_type():
    text = metrics.render(CONFIG, STATUS, None, NOW)
    families = set(re.findall(r"^(\w+)[ {]", text, re.MULTILINE))
    for family in families:
        assert text.count(f"# HELP {family} ") == text.count(f"# TYPE {family} gauge") == 1


def test_reason_is_exported_as_label():
    text = metrics.render(None, keeper_config.status(), None, NOW, reason="quorum-lost")
    assert 'etcd_charm_status{reason="quorum-lost"} 1' in text
    assert "etcd_charm_status" not in metrics.render(None, keeper_config.status(), None, NOW)


def test_archive_verification_age_starts_at_second_backup_revision(scheduled):
    """Verifying the archive needs two backups with different revisions."""
    scheduled.reconfigure(interval=3600.0, archive_interval=10.0)
    scheduled.etcd.held, began = False, scheduled.now
    for hours, revision, age in ((0, 100, 0), (24, 100, 0), (25, 200, 3600), (26, 300, 7200)):
        scheduled.now = began + 3600 * hours
        memory_store.add(scheduled.store, 0, revision)
        scheduled.keeper.step()
        found = metrics.render(scheduled.config, scheduled.keeper.status, None, scheduled.now)
        assert f"etcd_archive_proven_age_seconds {age}\n" in found


def test_archive_alerts_have_no_series_where_no_archive_can_run():
    name = "etcd_archive_interval_seconds"
    config = replace(CONFIG, archive_interval=10.0)
    assert page(config)[name] == 10
    assert name not in page(replace(config, remote=""))
    assert name not in page(replace(config, interval=0.0))
    assert name not in page(config, replace(STATUS, write_denial="the folder is another's"))


@pytest.mark.parametrize("present", Fault)
def test_every_fault_is_exported_as_0_or_1(present):
    text = metrics.render(CONFIG, STATUS, SEEN, NOW, faults=[present])
    found = dict(re.findall(r'^etcd_charm_member_fault{fault="(.+)"} (.+)$', text, re.MULTILINE))
    names = ("hung", "slow-disk", "busy", "diverged", "disputed")
    assert found == {name: "1" if name == present.value else "0" for name in names}


class Silent:
    """The part of an exporter that the server uses before a request arrives."""

    def tls_context(self) -> ssl.SSLContext:
        return ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)


def test_connection_flood_leaves_threads_free():
    """At the systemd task limit, neither rclone nor a temporary etcd could start."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(exporter._Server("127.0.0.1", 0, Silent()))
        server.socket.listen(100)
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        stack.callback(server.shutdown)
        held = [
            stack.enter_context(socket.create_connection(server.server_address, 60))
            for _ in range(100)
        ]
        assert held[-1].recv(1) == b""
        assert threading.active_count() < 50
