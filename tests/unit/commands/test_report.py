"""The support report: what is removed from it, and how it is saved."""

from __future__ import annotations

import json
import pathlib
import tarfile
import types

import pytest

from backup import keeper_files
from backup.catalog.signing import Keys
from backup.remote.settings import RemoteSettings
from cluster.maintenance.model import Contents, MaintenanceReport, Prefix
from cluster.model import generation, unit_record, upgrade_record
from commands.diagnostics import redaction, report, report_sections
from keeper.maintenance import store

PREFIX = "2026-01-02T03:04:05+00:00 etcd[9]: "


def read(result) -> dict[str, str]:
    with tarfile.open(result.results["path"]) as tarball:
        return {
            entry.name.partition("/")[2]: tarball.extractfile(entry).read().decode()
            for entry in tarball
        }


@pytest.fixture
def no_unit_sections(monkeypatch):
    monkeypatch.setattr(report_sections, "for_unit", lambda *_: {})


@pytest.mark.parametrize(
    "line",
    [
        json.dumps({"msg": "slow", "request": 'key:"/PLANTED"'}),
        json.dumps({"msg": "slow", "field-of-the-future": "PLANTED"}),
        json.dumps({"msg": "slow", "steps": [{"key": "PLANTED"}]}),
        json.dumps({"error": 'cannot parse "PLANTED"'}),
        '{"msg":"cut off","detail":"PLANTED',
        'the rest of PLANTED","took":"1s"}',
        "panic: key[0]=(hex)504c414e544544 on page 3",
    ],
)
def test_etcd_log_omits_text_supplied_by_clients(line):
    cleaned = redaction.clean_etcd_log(PREFIX + line)
    assert cleaned.startswith(PREFIX)
    assert "PLANTED" not in cleaned and b"PLANTED".hex() not in cleaned


@pytest.mark.parametrize(
    "line",
    [
        PREFIX + json.dumps({"level": "warn", "took": "2s", "remote-peer-id": "ab", "size": 3}),
        PREFIX + "panic: freepages: failed to get all reachable pages",
        "2026-01-02T03:04:05+0000 systemd[1]: etcd.service: Main process exited, code=killed",
    ],
)
def test_etcd_log_keeps_diagnostics(line):
    assert redaction.clean_etcd_log(line) == line


@pytest.mark.parametrize(
    "line",
    [
        "Another etcd client wrote 'PLANTED' to the election key",
        f"a client wrote {'it' + chr(39) + 's PLANTED'!r} to the key",
        "KeyError: b'/PLANTED'",
        "Database is full: /PLANTED/ has 2 GB. Delete keys",
    ],
)
def test_message_omits_text_supplied_by_clients(line):
    assert "PLANTED" not in redaction.clean_message(line)


def test_message_keeps_tracebacks_and_names():
    text = "  File \"/charm/src/charm.py\", line 3, in <module>\netcd's step Grant(unit='etcd/1')"
    assert redaction.clean_message(text) == text


def test_message_keeps_hook_names():
    assert "install" in redaction.clean_message('INFO juju.worker.uniter ran "install" hook')


def test_report_omits_the_largest_prefixes(monkeypatch, tmp_path):
    monkeypatch.setattr(store.REPORT, "path", tmp_path / "maintenance.json")
    full = MaintenanceReport(full=True, contents=Contents(prefixes=(Prefix("/PLANTED/", 9),)))
    store.REPORT.write(full)
    assert "PLANTED" in store.REPORT.path.read_text()
    text = report_sections.for_unit("etcd/0", 1)["status/maintenance.json"]()
    assert json.loads(text)["full"] and "PLANTED" not in text


def test_option_omits_inline_credentials():
    assert "PLANTED" not in redaction.clean_option(":s3,secret_access_key=PLANTED:bucket")
    assert redaction.clean_option("last=24,daily=7") == "last=24,daily=7"


def test_report_removes_secrets_from_every_file(no_unit_sections, monkeypatch, tmp_path):
    keys = Keys().rotated(0)
    remote = RemoteSettings(
        "[s]\ntype = s3\nenv_auth = false\nsecret_access_key = PLANTED-1\n", "s:b"
    )
    keeper_files.update(keeper_files.SECRETS, keys=keys)
    keeper_files.update(keeper_files.SECRETS, remote=remote)
    leaks = (
        f"false PLANTED-1 {keys.keys[0].value} http://user:PLANTED@proxy https://s/o?sig=PLANTED\n"
        "-----BEGIN EC PRIVATE KEY-----\nPLANTED\n-----END EC PRIVATE KEY-----"
    )
    text = read(report.run("etcd/0", str(tmp_path), "1d", {"log": lambda: leaks}))["log"]
    assert "PLANTED" not in text and keys.keys[0].value not in text
    assert text.startswith("false ")


def test_report_survives_a_failing_section(no_unit_sections, tmp_path):
    sections = {"bad": lambda: 1 / 0, "good": lambda: "kept"}
    first, second = (report.run("etcd/0", str(tmp_path / "new"), "2 H", sections) for _ in "12")
    assert first.results["path"] != second.results["path"]
    assert pathlib.Path(first.results["path"]).stat().st_mode & 0o777 == 0o600
    found = read(first)
    assert (found["good"], first.results["missing"]) == ("kept\n", "bad")
    assert "ZeroDivisionError" in found["README.txt"]


@pytest.mark.parametrize(
    ("target", "since"),
    [
        ("relative", "1d"),
        ("{}/file/below", "1d"),
        ("{}/new", "5"),
        ("{}/new", "0"),
        ("{}/new", "x"),
    ],
)
def test_report_rejects_bad_parameters(tmp_path, target, since):
    (tmp_path / "file").touch()
    with pytest.raises(report.ReportError):
        report.run("etcd/0", target.format(tmp_path), since)
    assert [each.name for each in tmp_path.iterdir()] == ["file"]


def test_charm_log_starts_at_the_since_parameter(monkeypatch, tmp_path):
    monkeypatch.setattr(report_sections, "JUJU_LOGS", tmp_path)
    (tmp_path / "unit-etcd-0.log").write_text(
        "2001-01-01 00:00:00 INFO old\n2999-01-01 00:00:00 ERROR new\n  its traceback"
    )
    text = report_sections.for_unit("etcd/0", 3600)["logs/charm.log"]()
    assert "old" not in text and text.endswith("new\n  its traceback")


def test_peer_section_has_nested_records():
    detail = generation.LocalFile(unit="etcd/0", path="/snapshot.db")
    peers = types.SimpleNamespace(
        generation=lambda: generation.Generation(2, "two", generation.Source.BACKUP, (), detail),
        proposal=lambda: None,
        upgrade=lambda: upgrade_record.Upgrade(1, "3.5.35-a", "3.6.16-b"),
        restart_lock=unit_record.RestartLock,
        units=lambda: [unit_record.Unit("etcd/0")],
    )
    section = json.loads(report._peers(types.SimpleNamespace(peers=peers)))
    assert section["generation"]["detail"]["path"] == "/snapshot.db"
    assert (section["upgrade"]["to"], section["etcd/0"]["name"]) == ("3.6.16-b", "etcd/0")
