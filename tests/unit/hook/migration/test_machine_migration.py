"""`upgrade-charm` converts what earlier releases left on the machine."""

from __future__ import annotations

import pathlib

import pytest

import errors
from etcd import listening
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from hook.migration import keeper_inputs, machine_state, procedure
from machine import apt, files, processes, procfs, systemd
from support import fake_unit


@pytest.fixture
def link(tmp_path, monkeypatch):
    """Return the link to the certificate of a member that is hidden, and whose helper is dead."""
    monkeypatch.setattr(systemd, "SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(files, "MEMORY", tmp_path)
    monkeypatch.setattr(machine_state, "_HIDING_LINK", tmp_path / "presented")
    monkeypatch.setattr(processes, "run_tool", lambda _: None)
    monkeypatch.setattr(systemd, "systemctl", lambda *_: None)
    monkeypatch.setattr(apt, "install", lambda *_: True)
    for name in ("etcd-defrag.path", "etcd-defrag.service", "hide", "defrag-running"):
        (tmp_path / name).touch()
    (tmp_path / "presented").symlink_to("peer")
    (tmp_path / "presented.next").symlink_to("server")
    return tmp_path / "presented"


def test_member_gets_its_certificate_back_even_without_a_firewall(link, monkeypatch):
    def fail():
        raise errors.ToolError("nft could not be run")

    monkeypatch.setattr(hiding, "refuse_connections", fail)
    machine_state.remove_hiding_units()
    assert list(link.parent.iterdir()) == [link] and link.readlink().name == "server"


def test_firewall_is_installed_before_it_takes_over(link, monkeypatch):
    steps = []
    monkeypatch.setattr(apt, "install", steps.append)
    monkeypatch.setattr(hiding, "refuse_connections", lambda: steps.append("refuse"))
    machine_state.remove_hiding_units()
    assert steps == ["nftables", "refuse"]


@pytest.mark.parametrize("is_hidden", [False, True])
def test_firewall_takes_over_only_a_hidden_member(link, monkeypatch, is_hidden):
    presented = []
    monkeypatch.setattr(hiding, "refuse_connections", lambda: presented.append(link.readlink()))
    if not is_hidden:
        link.with_suffix(".next").replace(link)
    machine_state.remove_hiding_units()
    assert [each.name for each in presented] == (["peer"] if is_hidden else [])


@pytest.fixture
def _port_change_is_pending(tmp_path, monkeypatch):
    monkeypatch.setattr(listening, "RUNNING", tmp_path / "run" / "listening")
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "config")
    etcd_config.CONFIG.write_text('listen-client-urls: "https://127.0.0.1:12379"\n')


@pytest.mark.usefixtures("_port_change_is_pending")
def test_client_port_is_the_one_in_use(monkeypatch):
    sockets = {("127.0.0.1", 2379), ("fd00::1", 2379), ("fd00::1", 2380)}
    monkeypatch.setattr(service, "pids", lambda: [1234])
    monkeypatch.setattr(procfs, "listening_sockets", lambda _: sockets)
    machine_state.record_listening_urls()
    assert etcd_config.read_listeners().client_port == 2379
    assert "https://[fd00::1]:2380" in listening.read_running().urls


@pytest.mark.usefixtures("_port_change_is_pending")
def test_stopped_etcd_uses_configured_port(monkeypatch):
    monkeypatch.setattr(service, "pids", list)
    machine_state.record_listening_urls()
    assert etcd_config.read_listeners().client_port == 12379
    assert listening.read_running().urls == frozenset()


@pytest.fixture
def start_etcd(tmp_path, monkeypatch):
    """Return a function that records a start with a configuration, as the start script does."""
    monkeypatch.setattr(etcd_config, "CONFIG", tmp_path / "config")
    monkeypatch.setattr(service, "STARTED", tmp_path / "started")
    monkeypatch.setattr(service, "pids", list)

    def start(config):
        etcd_config.CONFIG.write_text(config)
        service.STARTED.write_text(f"{service.fingerprint()}  -\n")

    return start


def render(version, **options):
    urls = ("https://198.18.0.1:2379",)
    config = etcd_config.EtcdConfig(
        "etcd-0", pathlib.Path("/data"), version, urls, urls, urls, urls, **options
    )
    return etcd_config.render(config)


@pytest.mark.parametrize("version", [(3, 4, 30), (3, 5, 16), (3, 6, 8)])
@pytest.mark.parametrize("was_refreshed", [False, True])
@pytest.mark.parametrize(
    "options",
    [{}, {"lease_checkpoints": True}, {"extra_entries": (("metrics", "basic"),)}],
    ids=str,
)
def test_earlier_defaults_cause_no_restart(start_etcd, version, was_refreshed, options):
    current = render(version, **options)
    start_etcd(machine_state._with_earlier_defaults(current))
    if was_refreshed:  # A release from 1.1 to 2.0 has already written its configuration.
        etcd_config.CONFIG.write_text(current)
    machine_state.excuse_earlier_defaults()
    machine_state.excuse_earlier_defaults()
    etcd_config.CONFIG.write_text(current)
    assert not service.needs_restart()


def test_pending_restart_survives_the_conversion(start_etcd):
    start_etcd(machine_state._with_earlier_defaults(render((3, 6, 8))))
    etcd_config.CONFIG.write_text(render((3, 6, 8), gateway=False))
    machine_state.excuse_earlier_defaults()
    assert service.needs_restart()


def test_failed_step_does_not_stop_the_others(monkeypatch):
    def fail():
        raise OSError("no space left")

    done = []
    monkeypatch.setattr(keeper_inputs, "merge_keeper_files", fail)
    for name in (
        "record_listening_urls",
        "excuse_earlier_defaults",
        "remove_hiding_units",
        "keep_signed_request",
    ):
        monkeypatch.setattr(machine_state, name, lambda *_: done.append(True))
    procedure.convert_machine(fake_unit.Peers(), {}, bool, str)
    assert len(done) == 4
