"""The keeper's status and configuration files, and its systemd unit."""

from __future__ import annotations

import pytest

from backup import keeper_files, keeper_status
from backup.keeper_status import Status
from backup.remote import settings as remote_settings
from keeper import systemd_unit
from machine import codec
from support import keeper_config
from support.any_record import replace

NOW = 1_795_000_000.0
HEALTHY = keeper_config.healthy_status(NOW)


def changed(**changes) -> Status:
    return replace(HEALTHY, **changes)


def test_healthy_status_is_summarised():
    assert HEALTHY.problem_message(NOW) == ""
    assert HEALTHY.summary(NOW) == (
        "Newest backup 10 min old, 10 revisions behind; newest verified backup: 2 h old"
    )


def test_unchanged_cluster_is_mentioned():
    assert ", no writes since;" in changed(newest_revision=100).summary(NOW)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"error": "no way", "failures": 3}, "Backups are failing: no way"),
        (
            {"error": "no way", "failures": 1, "newest_at": NOW - 9000},
            "Backups are failing: no way",
        ),
        ({"verification_error": "it is not"}, "The newest backup failed verification: it is not"),
        ({"newest_at": NOW - 9000}, "The newest backup is 2 h old"),
        ({"verified_at": NOW - 3 * 86400}, "The newest verified backup is 3 days old"),
        ({"verified_id": "", "verified_at": 0.0}, ""),
        ({"error": "no way", "failures": 1}, ""),
        ({"newest_at": NOW - 9000, "unchanged_at": NOW - 60}, ""),
        ({"role": "off", "error": "no way", "failures": 9}, ""),
        ({"interval": 0.0, "newest_at": NOW - 1e6}, ""),
    ],
)
def test_problem_message_matches_keeper_status(changes, message):
    assert changed(**changes).problem_message(NOW).partition(", so ")[0] == message


def test_status_round_trips(tmp_path):
    status = changed(problems=("x is not a backup's",))
    (tmp_path / "status.json").write_text(status.to_json())
    assert keeper_status.FILE.at(tmp_path / "status.json").read() == status


@pytest.mark.parametrize("text", [None, "", "{", "[]", '{"problems": 5}'])
def test_unreadable_status_is_empty(tmp_path, text):
    if text is not None:
        (tmp_path / "status.json").write_text(text)
    assert keeper_status.FILE.at(tmp_path / "status.json").read() == keeper_config.status()


@pytest.mark.parametrize(
    ("role", "interval", "later", "reported"),
    [
        (None, 60.0, 600, True),  # it never started, or its status is unreadable
        ("off", 60.0, 600, True),  # it exited before a remote was configured
        ("off", 60.0, 5, False),
        ("off", 0.0, 600, False),
        ("candidate", 60.0, 600, False),
    ],
)
def test_unresponsive_keeper_is_not_reported_as_off(
    tmp_path, monkeypatch, role, interval, later, reported
):
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status.json")
    config = keeper_config.build(interval=interval)
    keeper_files.INPUTS.write(keeper_config.inputs(config))
    if role:
        keeper_status.FILE.path.write_text(keeper_config.status(at=1.0, role=role).to_json())
    message = keeper_files.unresponsive_message(keeper_files.INPUTS.path.stat().st_mtime + later)
    assert message.startswith("Backups are not taken") is reported


def test_missing_backup_is_mentioned():
    assert keeper_config.status().summary(NOW) == "Backups are off"
    assert changed(newest="", error="full").summary(NOW) == "No backup yet: full"


@pytest.mark.parametrize("newest", ["", "a-backup"])
@pytest.mark.parametrize("role", ["holder", "candidate"])
def test_summary_refers_to_the_elected_member(newest, role):
    summary = changed(newest=newest, role=role, elected_member="etcd-1").summary(NOW)
    assert ("etcd-1" in summary) is (role == "candidate")
    assert ("No backup yet" in summary) is (role == "holder" and not newest)


def test_config_round_trips_without_secrets(tmp_path):
    config = keeper_config.build(interval=30.0, retention="last=3")
    keeper_config.write(tmp_path / "keeper.json", config)
    assert keeper_config.read(tmp_path / "keeper.json").config == config
    assert keeper_files.read_config() is None


def test_unit_runs_keeper_from_charm(tmp_path):
    text = systemd_unit.unit_text(tmp_path, 1 << 30, "/var/lib/etcd/backup")
    python = f"{tmp_path}/venv/bin/python"
    assert f" {python} -I {tmp_path}/src/launch.py keeper.service\n" in text
    assert " MALLOC_ARENA_MAX=1 " in text.partition("ExecStart=")[2].partition("\n")[0]
    assert "Restart=always" in text
    assert f"RestartPreventExitStatus={systemd_unit.ORPHANED_EXIT_CODE} 203" in text


def test_unit_does_not_wait_for_etcd(tmp_path):
    """systemd starts units ordered after etcd only when etcd is ready, which needs quorum."""
    text = systemd_unit.unit_text(tmp_path, 1 << 30, "/var/lib/etcd/backup")
    waits = ("After=", "Requires=", "Requisite=", "BindsTo=")
    assert not [x for x in text.splitlines() if x.startswith(waits) and "etcd.service" in x]


@pytest.mark.parametrize(
    ("remote", "config", "lines"),
    [
        (None, "", ["CAP_SETGID CAP_KILL", "ProtectHome=yes", "-/var/lib/etcd"]),
        ("s3:b", "[s3]\ntype = s3\n", ["CAP_SETGID CAP_KILL", "ProtectHome=yes"]),
        (
            "s:b",
            "[s]\ntype = sftp\nkey_file = /root/.ssh/id\n",
            ["CAP_KILL CAP_DAC_READ_SEARCH", "ProtectHome=read-only"],
        ),
        (
            "/mnt/backups/etcd",
            "",
            ["CAP_KILL CAP_DAC_OVERRIDE", "ProtectHome=yes", "-/var/lib/etcd -/mnt"],
        ),
        (
            "c:x",
            "[c]\ntype = crypt\nremote = d:/home/ops\n[d]\ntype = local\n",
            ["CAP_KILL CAP_DAC_OVERRIDE", "ProtectHome=read-only", "etcd -/home"],
        ),
    ],
)
def test_sandbox_allows_what_remote_needs(tmp_path, remote, config, lines):
    settings = remote_settings.from_config(remote, config) if remote else None
    text = systemd_unit.unit_text(tmp_path, 1 << 30, "/var/lib/etcd/backup", settings)
    found = text.splitlines()
    for line in lines:
        assert any(each == line or each.endswith(line) for each in found), line
    assert "NoNewPrivileges=yes" in found and "ProtectSystem=strict" in found


def test_local_remotes_list_their_folders():
    union = "[u]\ntype = union\nupstreams = /a d:/b:ro s3:c d:e\n"
    config = union + "[d]\ntype = local\n[s3]\ntype = s3\n"
    assert remote_settings.from_config("u:", config).local_folders == ("/a", "/b", "/e")
    odd = "/srv/etcd backups:1"
    assert remote_settings.from_config(odd, "").local_folders == (odd,)
    crypt = "[c]\ntype = crypt\nremote = /srv/etcd backups:1\n"
    assert remote_settings.from_config("c:", crypt).local_folders == (odd,)
    combined = "[c]\ntype = combine\nupstreams = one=/a two=s3:b\n[s3]\ntype = s3\n"
    assert remote_settings.from_config("c:one", combined).local_folders == ("/a",)


def test_config_accepts_ca_from_before_1970():
    begins = {"server-authority": -62135596800.0}  # Go's zero time, for a date that was not set
    config = keeper_config.build(certificates_from=begins)
    assert keeper_files.Config.from_json(config.to_json()) == config


@pytest.mark.parametrize("kind", [keeper_files.Config, keeper_status.Status])
def test_no_two_parts_share_a_stored_key(kind):
    parts = codec.list_parts(kind)
    names = [name for top in kind.__struct_fields__ for name in parts.get(top, (top,))]
    assert len(names) == len(set(names))
