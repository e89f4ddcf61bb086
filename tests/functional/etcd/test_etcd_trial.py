"""The charm starts a temporary etcd with a configuration before it installs that configuration."""

import os
import secrets
import socket
import subprocess

import other_user
import pytest

import errors
from etcd import listening
from etcd.datadir.root import DataRoot
from etcd.server import config as etcd_config
from etcd.server import config_check, service
from hook.context import configurator
from hook.migration import machine_state
from support.any_record import replace


@pytest.fixture
def config(cluster) -> etcd_config.EtcdConfig:
    """Return the configuration of a service that is not running yet."""
    return cluster.node().config


@pytest.fixture(autouse=True)
def _no_etcd_runs(monkeypatch, tmp_path):
    monkeypatch.setattr(listening, "RUNNING", tmp_path / "listening")


def test_valid_configuration_passes(config, tmp_path):
    assert config_check.find_problem(config, tmp_path / "trial") == ""
    assert not (tmp_path / "trial").exists()
    assert not config.data_dir.exists(), "the check must not create the real data directory"


@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"auto_compaction_retention": "9999999999h"}, "9999999999h"),
        ({"auto_compaction_mode": "daily", "auto_compaction_retention": "1h"}, "daily"),
        ({"max_request_bytes": "many"}, "max-request-bytes"),
        ({"snapshot_count": -1}, "snapshot-count"),
        ({"log_level": "loud"}, "loud"),
    ],
)
def test_invalid_option_reports_etcd_error(config, tmp_path, change, words):
    said = config_check.find_problem(replace(config, **change), tmp_path / "trial")
    assert words in said and "\n" not in said
    assert not (tmp_path / "trial").exists()


def test_check_rejects_port_used_by_another_program_but_not_by_etcd(config, tmp_path):
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        taken = etcd_config.url("127.0.0.1", port)
        changed = replace(config, listen_client_urls=(taken,))
        said = config_check.find_problem(changed, tmp_path / "trial")
        assert said == f"another program listens on port {port} of 127.0.0.1"
        # The systemd unit records this at each start.
        listening.RUNNING.write_text(f'listen-peer-urls: "{taken}"\n')
        assert config_check.find_problem(changed, tmp_path / "trial") == ""


def test_privileged_port_is_rejected_although_root_could_bind_it(tmp_path, monkeypatch):
    (tmp_path / "first").write_text("1024\n")
    monkeypatch.setattr(config_check, "_FIRST_UNPRIVILEGED_PORT", tmp_path / "first")
    assert "privileged port" in config_check.bind_error("127.0.0.1", 1023)


def test_address_of_another_machine_is_not_reported_as_invalid_option(config, tmp_path):
    elsewhere = etcd_config.url("203.0.113.7", 2379)
    changed = replace(config, listen_peer_urls=(elsewhere,))
    with pytest.raises(
        errors.DataError, match=r"203\.0\.113\.7 is not an address of this machine"
    ):
        config_check.find_problem(changed, tmp_path / "trial")


@pytest.mark.parametrize("what", ["room", "binary", "folder"])
def test_machine_fault_is_not_reported_as_invalid_option(config, tmp_path, monkeypatch, what):
    if what == "room":
        monkeypatch.setattr(config_check, "_REQUIRED_BYTES", 1 << 60)
    elif what == "folder":
        (tmp_path / "file").touch()
        tmp_path /= "file"
    else:
        (tmp_path / "etcd").write_text("#!/bin/sh\nexit 3\n")
        (tmp_path / "etcd").chmod(0o755)
        monkeypatch.setattr(service, "INSTALLED", tmp_path)
    with pytest.raises(errors.EtcdError, match="stays in use"):
        config_check.find_problem(config, tmp_path / "trial")
    assert what == "folder" or not (tmp_path / "trial").exists()


@pytest.mark.parametrize("forged", [True, False])
@pytest.mark.needs("/usr/bin/python3")
def test_forged_ready_message_is_ignored(forged):
    """Any user can find the socket in `/proc/net/unix`, and so hide a bad configuration."""
    say = (
        "import socket, sys\n"
        "with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as one:\n"
        "    one.sendto(b'READY=1', '\\0' + sys.argv[1])\n"
    )
    name = f"etcd-trial-{secrets.token_hex(8)}"
    command = ("/usr/bin/python3", "-Ic", say, name)
    with config_check._notify_socket(name) as reported, subprocess.Popen(["false"]) as ended:
        if forged:
            assert other_user.run(*command) == ""
        else:
            subprocess.run(command, check=True)
        assert config_check._await_ready(reported, ended, os.geteuid()) is not forged


def test_ports_of_running_etcd_are_accepted_even_if_not_recorded(cluster, tmp_path, monkeypatch):
    """The systemd unit of the first charm release did not record where etcd listens."""
    node = cluster.bootstrap(1).nodes[0]
    assert "another program" in config_check.find_problem(node.config, tmp_path / "trial")
    monkeypatch.setattr(service, "pids", lambda: [node.process.pid])
    machine_state.record_listening_urls()
    assert listening.read_running().urls == {node.client_url, node.peer_url}
    assert config_check.find_problem(node.config, tmp_path / "trial") == ""
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = etcd_config.url(*other.getsockname())
        changed = replace(node.config, listen_client_urls=(taken,))
        assert "another program" in config_check.find_problem(changed, tmp_path / "trial")


@pytest.mark.parametrize("exists", [True, False])
def test_check_gives_etcd_user_access_to_data_root(config, tmp_path, monkeypatch, exists):
    """The distribution's package gives the group no access to the data root."""
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "etcd.conf.yaml")
    monkeypatch.setattr(configurator.VALIDATED_FILE, "path", tmp_path / "tried")
    root = DataRoot(tmp_path / "root", owner=None)
    if exists:
        root.path.mkdir(mode=0o700)
    modes: list[int] = []
    monkeypatch.setattr(
        config_check, "find_problem", lambda _, at: modes.append(at.parent.stat().st_mode)
    )
    configurator.validate_config(config, root, usual=False)
    assert [mode & 0o777 for mode in modes] == [0o710]
