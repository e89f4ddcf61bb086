"""etcd's configuration, unit file, service state and exit reasons, without systemd."""

from __future__ import annotations

import hashlib
import json
import pathlib
import shlex
import signal
import ssl
import subprocess

import pytest
import yaml

import errors
from cluster.model.view import Service
from etcd import listening
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import Stamp
from etcd.server import config as etcd_config
from etcd.server import config_check, exit_reason, hold, service
from etcd.server.config import InitialClusterState
from etcd.server.exit_reason import ExitReason, FailureKind
from hook.migration import machine_state
from keeper import systemd_unit
from machine import processes, systemd
from support import start_script
from support.any_record import replace

CONFIG = etcd_config.EtcdConfig(
    name="etcd-0",
    data_dir=pathlib.Path("/var/lib/etcd/current/etcd"),
    version=(3, 5, 16),
    listen_client_urls=("https://198.18.0.10:2379", "https://127.0.0.1:2379"),
    advertise_client_urls=("https://198.18.0.10:2379",),
    listen_peer_urls=("https://198.18.0.10:2380",),
    advertise_peer_urls=("https://198.18.0.10:2380",),
)


@pytest.mark.parametrize("version", [(3, 4, 23), (3, 5, 16), (3, 6, 11), (3, 7, 1)])
def test_config_uses_options_of_its_version(version):
    text = etcd_config.render(replace(CONFIG, version=version))
    rendered = yaml.safe_load(text)
    experimental = [key for key in rendered if key.startswith("experimental-")]
    assert bool(experimental) == (version < (3, 6, 0))
    assert ("feature-gates" in rendered) == (version >= (3, 6, 0))
    assert rendered["initial-cluster-state"] == "existing"
    assert rendered["pre-vote"] is True and rendered["strict-reconfig-check"] is True
    assert rendered["client-transport-security"]["client-cert-auth"] is True
    assert rendered["peer-transport-security"]["client-cert-auth"] is True
    assert rendered["quota-backend-bytes"] == 8 * 1024**3
    assert rendered["auto-compaction-retention"] == "0"
    assert "http://" not in text


def test_bootstrap_config_has_initial_cluster():
    founding = replace(
        CONFIG,
        token="abc",
        initial=InitialClusterState.NEW,
        initial_cluster="etcd-0=https://198.18.0.10:2380",
    )
    rendered = yaml.safe_load(etcd_config.render(founding))
    assert rendered["initial-cluster"] == "etcd-0=https://198.18.0.10:2380"
    assert rendered["initial-cluster-token"] == "abc"
    assert rendered["initial-cluster-state"] == "new"


def test_plaintext_url_is_rejected():
    with pytest.raises(errors.EtcdError, match="only serves TLS"):
        replace(CONFIG, metrics_urls=("http://127.0.0.1:2381",))


def test_ipv6_url_has_brackets():
    assert etcd_config.url("198.18.0.10", 2379) == "https://198.18.0.10:2379"
    assert etcd_config.url("fd00::1", 2379) == "https://[fd00::1]:2379"


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Fake systemctl and journalctl with scripts that print a file and record their calls."""
    bin_ = tmp_path / "bin"
    bin_.mkdir()
    for name in ("systemctl", "journalctl"):
        (bin_ / name).write_text(
            f'#!/bin/sh\necho "$@" >> {tmp_path}/{name}.calls\n'
            f"cat {tmp_path}/{name}.says 2>/dev/null\nexit 0\n"
        )
        (bin_ / name).chmod(0o755)
    etcd = tmp_path / "lib" / "etcd"
    etcd.parent.mkdir()
    etcd.write_text('#!/bin/sh\necho "etcd Version: 3.5.16"\n')
    etcd.chmod(0o755)
    monkeypatch.setattr(processes, "PATH", f"{bin_}:/usr/bin:/bin")
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "etc" / "etcd.conf.yaml")
    monkeypatch.setattr(etcd_config, "CLOSED_CONFIG", tmp_path / "etc" / "etcd-closed.conf.yaml")
    monkeypatch.setattr(etcd_config, "TLS", tmp_path / "tls")
    monkeypatch.setattr(service, "UNIT_FILE", tmp_path / "etcd.service")
    monkeypatch.setattr(service, "START_SCRIPT", tmp_path / "etc" / "start.sh")
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "lib")
    monkeypatch.setattr(etcd_config, "CRL", tmp_path / "revoked.crl")
    start_script.redirect(monkeypatch, tmp_path)
    return tmp_path


def test_ensure_config_reports_changes(machine):
    assert etcd_config.ensure_config(CONFIG)
    assert not etcd_config.ensure_config(CONFIG)
    assert etcd_config.ensure_config(replace(CONFIG, heartbeat_ms=200))


def test_unit_file_has_hardening_and_start_conditions(machine):
    assert service.configured_data_root() is None
    assert service.ensure_unit(pathlib.Path("/srv/etcd"))
    assert service.configured_data_root() == pathlib.Path("/srv/etcd")
    assert not service.ensure_unit(pathlib.Path("/srv/etcd"))
    text = service.UNIT_FILE.read_text()
    for line in (
        f"ConditionPathExists={etcd_config.CONFIG}",
        "ConditionPathExists=/srv/etcd/current/stamp.json",
        "ConditionPathExists=!/srv/etcd/current/fenced",
        f"ConditionPathExists={service.UNIT_DIR}",
        f"ExecCondition=+/bin/sh -c '[ ! -e /srv/etcd/current/fenced ] && [ -d {service.UNIT_DIR} "
        "]'",
        "ReadWritePaths=/srv/etcd",
        f"ExecStart=/bin/sh {service.START_SCRIPT} /srv/etcd",
        "SyslogIdentifier=etcd",
        "Slice=-.slice",
        "CPUWeight=1000",
        "IOWeight=1000",
        "User=etcd",
        "Type=notify",
        "ProtectSystem=strict",
        "NoNewPrivileges=true",
        "PrivateTmp=true",
        "LimitNOFILE=65536",
    ):
        assert line in text.splitlines()
    assert (machine / "systemctl.calls").read_text().splitlines().count("daemon-reload") == 1


def test_services_require_mount_of_juju_directory(
    machine,
):
    """Otherwise systemd skips both, and no hook starts them while the controller is down."""
    service.ensure_unit(pathlib.Path("/srv/etcd"))
    charm = service.UNIT_DIR / "charm"
    keeper = systemd_unit.unit_text(charm, 1 << 30, "/srv/etcd/backup")
    for text in (service.UNIT_FILE.read_text(), keeper):
        (line,) = (x for x in text.splitlines() if x.startswith("RequiresMountsFor="))
        assert str(service.UNIT_DIR) in line.partition("=")[2].split()


def test_unit_waits_for_disk_behind_symlink(tmp_path, machine):
    """systemd does not follow links in `RequiresMountsFor`."""
    link = tmp_path / "etcd"
    link.symlink_to("/srv/Bob's disk/etcd")
    service.ensure_unit(link)
    lines = service.UNIT_FILE.read_text().splitlines()
    assert f'RequiresMountsFor="{link.resolve()}" {service.UNIT_DIR}' in lines
    assert service.configured_data_root() == link


def test_unit_repairs_mode_after_package_upgrade(tmp_path, machine):
    """The package's postinst runs `chmod 700 /var/lib/etcd`, and no hook may follow."""
    root = DataRoot(tmp_path / "data", owner=None)
    root.ensure()
    mode = root.path.stat().st_mode
    root.path.chmod(0o700)
    service.ensure_unit(root.path)
    lines = service.UNIT_FILE.read_text().splitlines()
    for line in lines:
        if line.startswith("ExecStartPre="):
            subprocess.run(shlex.split(line.partition("=")[2].lstrip("-+")), check=True)
    assert root.path.stat().st_mode == mode


def test_config_check_has_a_time_limit(machine):
    """Otherwise the test etcd of a killed hook would use memory until the next boot."""
    service.ensure_unit(machine)
    argv = config_check._systemd_run_prefix("etcd-trial-x", machine)
    (ends,) = (x.rpartition("=")[2] for x in argv if x.startswith("--property=RuntimeMaxSec="))
    assert int(ends) > config_check.READY_TIMEOUT


def test_config_check_treats_port_in_use_as_transient_error():
    """Otherwise all units would reject valid options. Backup verification uses such ports too."""
    line = {"level": "fatal", "msg": "discovery failed", "error": "bind: address already in use"}
    with pytest.raises(errors.ToolError, match="will retry"):
        config_check._rejection_reason([json.dumps(line)], 1)
    line["error"] = "invalid value of an option"
    assert "invalid value" in config_check._rejection_reason([json.dumps(line)], 1)


def test_unit_is_enabled_at_boot(machine):
    """Hooks run later, and not at all while the controller is down."""
    service.ensure_unit(machine)
    calls = machine / "systemctl.calls"
    assert calls.read_text().splitlines() == ["daemon-reload", "enable etcd.service"]
    wanted = machine / "multi-user.target.wants" / "etcd.service"
    wanted.parent.mkdir()
    wanted.symlink_to(service.UNIT_FILE)
    calls.unlink()
    service.ensure_unit(machine)
    assert not calls.exists()


def test_failed_daemon_reload_is_retried(machine, monkeypatch):
    """systemd would keep the old unit, which cannot start etcd after the data has moved."""
    calls, script = machine / "systemctl.calls", machine / "bin" / "systemctl"
    service.ensure_unit(machine)
    text = script.read_text()
    script.write_text(text.replace("exit 0", "exit 1"))
    monkeypatch.setattr(systemd, "SYSTEM_UNITS", machine)
    for ensure in (
        lambda: service.ensure_unit(machine / "storage"),
        lambda: systemd.ensure_services({"etcd-wake.path": "[Install]\n"}),
    ):
        with pytest.raises(errors.ToolError, match=r"daemon-reload|enable"):
            ensure()
    script.write_text(text)
    calls.unlink()
    assert service.ensure_unit(machine / "storage")
    assert "daemon-reload" in calls.read_text().splitlines()
    calls.unlink()
    assert systemd.ensure_services({"etcd-wake.path": "[Install]\n"})
    assert calls.read_text().splitlines() == ["enable etcd-wake.path --no-reload", "daemon-reload"]
    assert not systemd.ensure_services({"etcd-wake.path": "[Install]\n"})


@pytest.mark.parametrize(
    ("active", "restarts", "state"),
    [
        ("active", 0, Service.RUNNING),
        ("active", 7, Service.RUNNING),
        ("activating", 0, Service.RUNNING),
        ("activating", 3, Service.FAILED),
        ("failed", 0, Service.FAILED),
        ("inactive", 0, Service.STOPPED),
        ("deactivating", 0, Service.RUNNING),
    ],
)
def test_service_state_follows_systemd(machine, active, restarts, state):
    assert service.state() is Service.ABSENT
    service.ensure_unit(machine)
    (machine / "systemctl.says").write_text(f"ActiveState={active}\nNRestarts={restarts}\n")
    assert service.state() is state


def test_stop_fails_if_systemd_does_not_respond(machine):
    """Otherwise the data could be moved while etcd is still running on it."""
    service.ensure_unit(machine)
    said = "Failed to get properties: Transport endpoint is not connected"
    (machine / "bin" / "systemctl").write_text(f"#!/bin/sh\necho '{said}' >&2\nexit 1\n")
    with pytest.raises(errors.ToolError, match="systemctl show"):
        service.stop()


def test_start_resets_failure_count(machine):
    service.ensure_unit(machine)
    (machine / "systemctl.says").write_text("ActiveState=failed\nNRestarts=6\n")
    (machine / "systemctl.calls").unlink()
    assert service.start()
    calls = (machine / "systemctl.calls").read_text().splitlines()
    assert calls[1:] == ["reset-failed etcd.service", "start --no-block etcd.service"]


@pytest.mark.parametrize("late", [False, True])
def test_stop_of_last_member_kills_etcd_if_it_is_slow_to_exit(machine, monkeypatch, late):
    service.ensure_unit(machine)
    (machine / "systemctl.says").write_text("ActiveState=active\n")
    monkeypatch.setattr(systemd, "service_pids", lambda _: [4242] if late else [])
    (machine / "systemctl.calls").unlink()
    monkeypatch.setattr(service, "KILL_GRACE_SECONDS", 0.05)
    assert service.stop(last=True)
    calls = (machine / "systemctl.calls").read_text().splitlines()
    killed = ["kill --signal=KILL etcd.service"] if late else []
    begin, finish = "stop --no-block etcd.service", "stop etcd.service"
    assert calls[1:] == [begin, *killed, finish, "reset-failed etcd.service"]


def find_command() -> list[str]:
    """Return the unit's command for the start script."""
    (line,) = (x for x in service.UNIT_FILE.read_text().splitlines() if x.startswith("ExecStart="))
    return shlex.split(line.partition("=")[2])


def started(machine) -> str:
    """Run the start script; return the path of the configuration that etcd is given."""
    return start_script.prepare_start(service.configured_data_root())


def prepare_copy(machine):
    """Configure etcd, and return the path of a defragmentation's copy."""
    root = DataRoot(machine / "root")
    service.ensure_unit(root.path)
    etcd_config.ensure_config(CONFIG)
    (root.etcd_dir / "member/snap").mkdir(parents=True)
    return root.etcd_dir / "member/snap/db.tmp.123"


def test_start_deletes_an_interrupted_copy(machine):
    copy = prepare_copy(machine)
    copy.touch()
    copy.with_name("db").touch()
    started(machine)
    assert [path.name for path in copy.parent.iterdir()] == ["db"]


def test_etcd_gets_a_clean_environment(machine):
    (service.INSTALLED / "etcd").write_text("#!/bin/sh\n/usr/bin/env\n")
    service.ensure_unit(machine)
    poison = {"NOTIFY_SOCKET": "@/systemd/1 2", "PATH": "/usr/bin:/bin", "LD_PRELOAD": ""}
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "https_proxy", "ALL_PROXY", "ETCD_NAME", "TMPDIR"):
        poison[name] = "poison"
    for name in ("LC_ALL", "GODEBUG", "GOMEMLIMIT", "SSL_CERT_FILE", "ETCDCTL_API"):
        poison[name] = "poison"
    made = subprocess.run(find_command(), env=poison, check=True, capture_output=True, text=True)
    of_the_shell = ("PWD=", "_=", "SHLVL=", "OLDPWD=", "ETCD_UNSUPPORTED_ARCH=")
    passed = sorted(x for x in made.stdout.splitlines() if not x.startswith(of_the_shell))
    assert passed == ["LANG=C.UTF-8", "NOTIFY_SOCKET=@/systemd/1 2", f"PATH={processes.PATH}"]
    assert "UnsetEnvironment=LD_PRELOAD LD_LIBRARY_PATH LD_AUDIT" in service.UNIT_FILE.read_text()


@pytest.mark.parametrize("obeys", [True, False])
def test_force_stop_kills_without_systemd(machine, monkeypatch, obeys):
    bin_ = machine / "bin"
    (bin_ / "systemctl").write_text(
        '#!/bin/sh\ncase "$1" in\nshow) echo ActiveState=active; echo MainPID=4242;;\n'
        f"stop) exit {0 if obeys else 1};;\nesac\n"
    )
    service.ensure_unit(pathlib.Path("/srv/etcd"))
    killed = []
    monkeypatch.setattr(service.os, "kill", lambda pid, number: killed.append((pid, number)))
    service.force_stop()
    assert killed == ([] if obeys else [(4242, signal.SIGKILL)])


def closed_root(machine) -> DataRoot:
    """Return a data root with unconfirmed restored data."""
    root = DataRoot(machine / "root", owner=None)
    root.create_current(Stamp("t", 2, None, "etcd-0"), closed=True)
    service.ensure_unit(root.path)
    etcd_config.ensure_config(CONFIG)
    return root


def test_blocked_member_trusts_only_peers(
    machine,
):
    assert not service.blocks_clients(), "no unit file yet"
    root = closed_root(machine)
    assert service.blocks_clients()
    assert started(machine) == str(etcd_config.CLOSED_CONFIG)
    closed = yaml.safe_load(etcd_config.CLOSED_CONFIG.read_text())
    opened = yaml.safe_load(etcd_config.CONFIG.read_text())
    peers = closed.pop("client-transport-security")
    assert peers == closed["peer-transport-security"]
    assert peers["client-cert-auth"] is True and peers["trusted-ca-file"].endswith("peer/ca.pem")
    assert opened.pop("client-transport-security") != peers
    assert closed == opened
    assert not service.needs_restart()
    root.unblock_clients()
    assert service.needs_restart(), "the running etcd still blocks clients"
    assert started(machine) == str(etcd_config.CONFIG)
    assert not service.needs_restart()


def held_root(machine) -> DataRoot:
    """Return a data root whose unconfirmed data has started on hold."""
    root = closed_root(machine)
    etcd_config.CRL.touch()
    etcd_config.ensure_config(replace(CONFIG, revoked=etcd_config.CRL))
    hold.request()
    assert started(machine) == str(hold.CONFIG)
    return root


def test_hold_is_released_without_restart(machine):
    root = held_root(machine)
    usual = yaml.safe_load(etcd_config.CONFIG.read_text())
    held = {**usual, "ClientTLSInfo": {"CRLFile": str(hold.CRL_LINK)}}
    assert yaml.safe_load(hold.CONFIG.read_text()) == held
    assert hold.is_active() and not hold.CRL_LINK.exists() and not service.needs_restart()
    (machine / "systemctl.calls").unlink()
    assert service.open_to_clients(root)
    assert not (machine / "systemctl.calls").exists()
    assert hold.CRL_LINK.resolve() == etcd_config.CRL
    assert not hold.is_active() and not service.blocks_clients() and not service.needs_restart()
    assert started(machine) == str(etcd_config.CONFIG) and not hold.is_active()


def test_early_release_of_hold_needs_no_restart(machine):
    root = held_root(machine)
    hold.release()
    assert not service.needs_restart()
    (machine / "systemctl.calls").unlink()
    assert service.open_to_clients(root) and not service.open_to_clients(root)
    assert not (machine / "systemctl.calls").exists() and not service.blocks_clients()


def test_hold_is_active_again_after_release_and_restart(machine):
    held_root(machine)
    hold.release()
    assert started(machine) == str(hold.CONFIG) and hold.is_active()


def test_clients_stay_blocked_after_reboot_during_hold(machine):
    held_root(machine)
    hold.REQUEST.remove()
    assert started(machine) == str(etcd_config.CLOSED_CONFIG) and not hold.is_active()


def test_hold_is_not_used_without_a_crl(machine):
    closed_root(machine)
    hold.request()
    assert started(machine) == str(etcd_config.CLOSED_CONFIG)


def test_etcd_does_not_start_if_hold_config_cannot_be_written(machine, monkeypatch):
    root = held_root(machine)
    monkeypatch.setattr(hold, "CONFIG", machine / "missing" / "held.conf.yaml")
    service.ensure_unit(root.path)
    with pytest.raises(subprocess.CalledProcessError):
        started(machine)


@pytest.mark.parametrize("ran", [True, False])
def test_unblocking_restarts_running_etcd(machine, ran):
    root = closed_root(machine)
    says, script = machine / "systemctl.says", machine / "bin" / "systemctl"
    says.write_text(f"ActiveState={'active' if ran else 'inactive'}\n")
    stops = f"[ $1 != stop ] || echo ActiveState=inactive > {says}"
    script.write_text(script.read_text().replace("exit 0", f"{stops}\nexit 0"))
    (machine / "systemctl.calls").unlink()
    assert service.open_to_clients(root)
    calls = (machine / "systemctl.calls").read_text()
    assert ("start " in calls) == ran and not service.blocks_clients()
    (machine / "systemctl.calls").unlink()
    assert not service.open_to_clients(root)
    assert not (machine / "systemctl.calls").exists(), (
        "etcd is not restarted if it already accepts clients"
    )


@pytest.mark.parametrize("version", [(3, 4, 23), (3, 5, 16), (3, 6, 11), (3, 7, 1)])
def test_first_start_options_need_no_restart(machine, version):
    usual = replace(CONFIG, version=version)
    first = replace(usual, compare=False)
    service.ensure_unit(machine)
    assert etcd_config.ensure_config(first)
    started(machine)
    assert etcd_config.ensure_config(usual)
    assert not service.needs_restart()
    etcd_config.ensure_config(replace(usual, gateway=False))
    assert service.needs_restart()


def test_config_or_ca_change_needs_restart(machine):
    for name in ("peer", "server"):
        (etcd_config.TLS / name).mkdir(parents=True)
        (etcd_config.TLS / name / "ca.pem").write_text("CA 1")
    service.ensure_unit(machine)
    etcd_config.ensure_config(replace(CONFIG, token="t", initial=InitialClusterState.NEW))
    assert not service.needs_restart()
    started(machine)
    assert not service.needs_restart()
    etcd_config.ensure_config(
        CONFIG
    )  # `existing` instead of `new`: the running etcd has a log now
    assert not service.needs_restart()
    (etcd_config.TLS / "server" / "cert.pem").write_text("a new leaf")
    assert not service.needs_restart()
    etcd_config.ensure_config(replace(CONFIG, quota_bytes=1024**3))
    assert service.needs_restart()
    started(machine)
    assert not service.needs_restart()
    (etcd_config.TLS / "peer" / "ca.pem").write_text("CA 1\nCA 2")
    assert service.needs_restart()
    started(machine)
    assert not service.needs_restart()
    binary = service.binary("etcd")
    binary.write_text(binary.read_text() + "# a newer one\n")
    assert service.needs_restart()
    started(machine)
    (etcd_config.TLS / "peer" / "ca.pem").unlink()
    assert service.needs_restart()
    started(machine)
    assert not service.needs_restart()


def test_each_request_needs_one_restart(machine):
    etcd_config.TLS.mkdir(parents=True, exist_ok=True)
    service.ensure_unit(machine)
    etcd_config.ensure_config(CONFIG)
    started(machine)
    service.record_restart_request(etcd_config.TLS, "")
    assert not service.needs_restart()
    for request in ("first", "second"):
        service.record_restart_request(etcd_config.TLS, request)
        assert service.needs_restart()
        started(machine)
        service.record_restart_request(etcd_config.TLS, request)
        assert not service.needs_restart()


def test_version_is_parsed(machine):
    assert service.version() == (3, 5, 16)
    assert service.binary("etcd") == machine / "lib" / "etcd"
    with pytest.raises(errors.ToolError):
        service.version(machine / "none")


def zap(level: str, message: str, **more: str | list[str]) -> str:
    return json.dumps(
        {"level": level, "ts": "2026-01-01", "caller": "x.go:1", "msg": message, **more}
    )


@pytest.mark.parametrize(
    ("lines", "kind"),
    [
        (
            [zap("warn", "server error",
                 error="the member has been permanently removed from the cluster")],
            FailureKind.REMOVED,
        ),
        (
            [zap("panic", "failed to recover v3 backend from snapshot", error="x")],
            FailureKind.CORRUPT,
        ),
        (
            [
                "panic: freepages: failed to get all reachable pages",
                "goroutine 1 [running]:",
                "go.etcd.io/bbolt.(*DB).freepages(0xc00013e6c0)",
                "\t/build/bbolt/db.go:1178 +0x1b5: no space left on device",
            ],
            FailureKind.CORRUPT,
        ),
        ([zap("fatal", "x", error="open /x/db: permission denied")], FailureKind.OTHER),
        *(
            (
                [
                    zap("panic", "failed to open database", error=error),
                    "panic: failed to open database",
                ],
                kind,
            )
            for error, kind in [
                ("open /x/db: permission denied", FailureKind.OTHER),
                ("open /x/db: read-only file system", FailureKind.READ_ONLY),
                ("invalid database", FailureKind.CORRUPT),
            ]
        ),
        (
            [zap("fatal", "failed to open WAL", error="wal: file not found")],
            FailureKind.BAD_WAL,
        ),
        (
            [zap("panic", "tocommit(9) is out of range [lastIndex(3)]. Was the raft log lost?")],
            FailureKind.BAD_WAL,
        ),
        (
            [zap("fatal", "discovery failed", error="proto:\u00a0cannot parse invalid data")],
            FailureKind.BAD_WAL,
        ),
        (
            [zap("fatal", "discovery failed", error="member count is unequal")],
            FailureKind.MISMATCH,
        ),
        (
            [zap("fatal", "x", error="write /x: no space left on device")],
            FailureKind.DISK_FULL,
        ),
        (
            [zap("fatal", "invalid downgrade; server version is lower than determined "
                          "cluster version")],
            FailureKind.NEWER,
        ),
        (
            [zap("fatal", "discovery failed", error='version "3.7.0" is not supported')],
            FailureKind.NEWER,
        ),
        (["etcd.service: Failed with result 'oom-kill'."], FailureKind.MEMORY),
        ([zap("fatal", "something nobody knows")], FailureKind.OTHER),
    ],
)  # fmt: skip
def test_exit_reason_is_classified(lines, kind):
    chatter = [zap("info", "established TCP streaming connection")]
    found = exit_reason.parse_failure([*chatter, *lines, *chatter])
    assert found is not None and found.kind is kind and found.message


@pytest.mark.parametrize(
    ("stack", "kind"),
    [
        (["bootstrap", "NewServer"], FailureKind.BAD_WAL),
        (["bootstrapCluster", "bootstrap", "NewServer"], FailureKind.OTHER),
    ],
)
def test_segmentation_fault_blames_the_wal_only_in_bootstrap(stack, kind):
    lines = [
        "panic: runtime error: invalid memory address or nil pointer dereference",
        "[signal SIGSEGV: segmentation violation code=0x1 addr=0x0 pc=0xc79c90]",
        "goroutine 1 [running]:",
        *(f"go.etcd.io/etcd/server/v3/etcdserver.{name}(...)" for name in stack),
    ]
    found = exit_reason.parse_failure(lines)
    assert found is not None and found.kind is kind


def test_log_without_fatal_line_has_no_reason():
    assert (
        exit_reason.parse_failure([zap("info", "no space left on device is only mentioned")])
        is None
    )
    assert exit_reason.parse_failure([]) is None


FORGED = (
    "the member has been permanently removed from the cluster",
    "wal: crc mismatch",
    "invalid database",
    "panic: freepages: failed to get all reachable pages",
    "data inconsistency",
    "no space left on device",
    "Starting etcd",
)


@pytest.mark.parametrize("text", FORGED)
@pytest.mark.parametrize("level", ["warn", "error"])
def test_client_text_in_log_cannot_forge_an_exit_reason(level, text):
    rejected = zap(
        level,
        "rejected connection",
        **{"remote-addr": text, "server-name": text, "error": text, "dns-names": text},
    )
    cause = zap("fatal", "discovery failed", error="listen tcp: bind: address already in use")
    assert exit_reason.parse_failure([rejected] * 5) is None
    found = exit_reason.parse_failure([cause, *[rejected] * 50])
    assert found is not None and found.kind is FailureKind.ADDRESS


def test_peers_with_different_hashes_are_counted():
    differs = "found different hash values from remote peer"
    lines = [
        zap("warn", differs, **{"remote-peer-endpoints": ["https://a:2380"]}),
        zap("warn", differs, **{"remote-peer-endpoints": ["https://b:2380"]}),
        zap("warn", "rejected connection", **{"server-name": f"{differs} remote-peer-endpoints"}),
        zap("fatal", "discovery failed", error="found data inconsistency with peers"),
    ]
    found = exit_reason.parse_failure(lines)
    assert found is not None and found.differing_members == 2 and not found.blames_data


STARTING = "Starting etcd.service - etcd, the cluster's key-value store..."
ENDED = [
    "etcd.service: Main process exited, code=exited, status=2/INVALIDARGUMENT",
    "etcd.service: Failed with result 'exit-code'.",
    "Failed to start etcd.service - etcd, the cluster's key-value store.",
]
AGAIN = ["etcd.service: Scheduled restart job, restart counter is at 5.", STARTING]


def told_by(machine, *lines: str) -> ExitReason | None:
    (machine / "journalctl.says").write_text("\n".join(lines))
    return exit_reason.read_last_failure()


def test_exit_reason_comes_only_from_the_last_start(machine):
    full = zap("fatal", "x", error="no space left on device")
    taken = zap("fatal", "listen", error="bind: address already in use")
    found = told_by(machine, full, STARTING, taken)
    assert found is not None and found.kind is FailureKind.ADDRESS


@pytest.mark.parametrize("since", [[], [zap("info", "opened backend db")]])
def test_previous_failure_is_reported_while_etcd_retries(machine, since):
    """systemd restarts etcd every few seconds, and an upgrade records the first reason it sees."""
    words = "panic: this release cannot read the data"
    found = told_by(machine, STARTING, words, *ENDED, *AGAIN, *since)
    assert found is not None and found.message == words


def test_address_failure_is_reported_while_etcd_retries(machine):
    words = zap("fatal", "listen", error="bind: address already in use")
    found = told_by(machine, STARTING, words, *ENDED, *AGAIN)
    assert found is not None and found.kind is FailureKind.ADDRESS


@pytest.mark.parametrize(
    "words",
    [
        [zap("fatal", "failed to open WAL")],
        [zap("warn", "server error", error=exit_reason._REMOVED)],
        [
            zap("warn", "found different hash values from remote peer"),
            zap("fatal", "checkInitialHashKV failed"),
        ],
    ],
)
def test_data_is_not_marked_damaged_while_etcd_retries(machine, words):
    """The new attempt has the data open and may succeed, so the failure is only reported."""
    ended = told_by(machine, STARTING, *words, *ENDED)
    assert ended is not None and (ended.blames_data or ended.differing_members)
    found = told_by(machine, STARTING, *words, *ENDED, *AGAIN)
    assert found is not None and found.message == ended.message
    assert not found.blames_data and not found.differing_members


def test_exit_without_error_message_does_not_report_earlier_failure(machine):
    words = zap("fatal", "x", error="no space left on device")
    assert told_by(machine, STARTING, words, *ENDED, *AGAIN, *ENDED) is None
    assert told_by(machine, STARTING, words, *ENDED, *AGAIN, *ENDED, *AGAIN) is None


def test_journal_timeout_is_not_an_error(
    monkeypatch,
):
    """Otherwise the hook would end there and never restart the failed etcd."""

    def late(arguments, timeout):
        raise errors.ToolError(f"{arguments[0]} could not be run: it timed out")

    monkeypatch.setattr(processes, "run_tool", late)
    assert exit_reason.read_last_failure() is None


def test_charm_servers_use_the_same_ciphers_as_etcd():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.set_ciphers(etcd_config.OPENSSL_CIPHERS)
    older = {c["name"] for c in context.get_ciphers() if c["protocol"] != "TLSv1.3"}
    names = {name.removeprefix("TLS_").replace("_WITH_", "_") for name in etcd_config.CIPHERS}
    assert older == {name.replace("AES_", "AES").replace("_", "-") for name in names}


@pytest.mark.parametrize(
    ("version", "digest"),
    [
        ((3, 4, 23), "f2b6177c03827378"),
        ((3, 5, 16), "bd5da487dcc4875c"),
        ((3, 6, 8), "7da7c77cbe43e0b7"),
    ],
)
def test_rendered_config_is_stable(version, digest):
    """Any change to the file, even a comment, restarts every etcd during a refresh."""
    config = etcd_config.EtcdConfig(
        name="etcd-0",
        data_dir=pathlib.Path("/var/lib/etcd/current/etcd"),
        version=version,
        listen_client_urls=("https://198.18.0.1:2379", "https://127.0.0.1:2379"),
        advertise_client_urls=("https://198.18.0.1:2379",),
        listen_peer_urls=("https://198.18.0.1:2380",),
        advertise_peer_urls=("https://198.18.0.1:2380",),
        gateway_tls=etcd_config.tls_files(etcd_config.GATEWAY),
        revoked=etcd_config.CRL,
    )
    text = etcd_config.render(config)
    assert "HashCheck=true" not in text and "hash-check-enabled: true" not in text
    # These are the digests of release 1.0, whose defaults the migration excuses.
    found = hashlib.sha256(machine_state._with_earlier_defaults(text).encode()).hexdigest()[:16]
    assert found == digest


def test_lost_raft_entries_are_reported_as_damage_during_a_retry(machine):
    """Otherwise hooks that always find a start in progress would never replace the member."""
    panic = zap("panic", "tocommit(9) is out of range [lastIndex(3)]. Was the raft log lost?")
    found = told_by(machine, STARTING, panic, *ENDED, *AGAIN)
    assert found is not None and found.retrying and found.last_index == 3
    assert found.wal_damaged


def test_data_failure_is_reported_only_after_the_retry_ends(machine):
    fatal = zap("fatal", "failed to open WAL")
    script = machine / "bin" / "systemctl"
    attempt_fails = f"printf '\\n%s\\n' '{fatal}' >> {machine}/journalctl.says"
    script.write_text(script.read_text().replace("exit 0", f"{attempt_fails}\nexit 0"))
    (machine / "systemctl.says").write_text("SubState=auto-restart\n")
    found = told_by(machine, STARTING, fatal, *ENDED, *AGAIN)
    assert found is not None and not found.retrying and found.wal_damaged


@pytest.mark.parametrize(
    ("substate", "exited"), [("start", False), ("running", False), ("auto-restart", True)]
)
def test_await_exit_follows_systemd_service_state(machine, substate, exited):
    (machine / "systemctl.says").write_text(f"SubState={substate}\n")
    assert service.await_exit(0.1) is exited


@pytest.mark.parametrize("setting", ["InitialCorruptCheck=", "initial-corrupt-check: "])
@pytest.mark.parametrize(
    ("mib", "configured", "used"),
    [(17, "true", "true"), (33, "true", "false"), (33, "false", "false")],
)
def test_large_database_is_left_to_the_keeper(machine, setting, mib, configured, used):
    root = DataRoot(machine)
    service.ensure_unit(root.path)
    (root.etcd_dir / "member/snap").mkdir(parents=True)
    with (root.etcd_dir / "member/snap/db").open("wb") as database:
        database.truncate(mib << 20)
    etcd_config.CONFIG.write_text(setting + configured)
    assert pathlib.Path(started(machine)).read_text() == setting + used
    assert service.UNCHECKED_CONFIG.exists() == (configured != used)


@pytest.mark.parametrize(
    ("version", "splits"),
    [
        *((each, False) for each in ("3.4.45", "3.5.31", "3.6.12", "3.7.0-rc.0", "unknown")),
        *((each, True) for each in ("3.5.32", "3.6.13", "3.6.100", "3.7.0", "3.10.1")),
    ],
)
def test_ports_are_split_only_if_etcd_applies_the_crl(machine, version, splits):
    """The program changes after the configuration was written, as with a package."""
    service.ensure_unit(machine)
    http = ("https://[fd00::1]:2382", "https://127.0.0.1:2382")
    etcd_config.ensure_config(replace(CONFIG, listen_http_urls=http))
    service.JOINED_CONFIG.touch()
    (service.INSTALLED / "etcd").write_text(f"#!/bin/sh\necho 'etcd Version: {version}'\n")
    used = listening.read(pathlib.Path(started(machine)))
    assert used.for_clients == (*CONFIG.listen_client_urls, *http)
    assert used.http == (http if splits else ())
    assert service.joins_ports() is not splits
    assert listening.read_running().http == http
    assert listening.RUNNING.stat().st_mode & 0o004, "the keeper must be able to read it"
    assert not service.needs_restart()
