"""A refresh from 1.2 removes that release's means of hiding a member."""

from __future__ import annotations

import pytest

import errors
from etcd.server import hiding
from hook.lifecycle import old_hiding
from machine import files, processes, systemd


@pytest.fixture
def link(tmp_path, monkeypatch):
    """Return the link to the certificate of a member that is hidden, and whose helper is dead."""
    monkeypatch.setattr(systemd, "SYSTEM_UNITS", tmp_path)
    monkeypatch.setattr(files, "MEMORY", tmp_path)
    monkeypatch.setattr(old_hiding, "_LINK", tmp_path / "presented")
    monkeypatch.setattr(processes, "run_tool", lambda _: None)
    monkeypatch.setattr(systemd, "systemctl", lambda *_: None)
    for name in ("etcd-defrag.path", "etcd-defrag.service", "hide", "defrag-running"):
        (tmp_path / name).touch()
    (tmp_path / "presented").symlink_to("peer")
    (tmp_path / "presented.next").symlink_to("server")
    return tmp_path / "presented"


def test_member_gets_its_certificate_back_even_without_a_firewall(link, monkeypatch):
    def fail():
        raise errors.ToolError("nft could not be run")

    monkeypatch.setattr(hiding, "refuse_connections", fail)
    old_hiding.remove()
    assert list(link.parent.iterdir()) == [link] and link.readlink().name == "server"


@pytest.mark.parametrize("is_hidden", [False, True])
def test_firewall_takes_over_only_a_hidden_member(link, monkeypatch, is_hidden):
    presented = []
    monkeypatch.setattr(hiding, "refuse_connections", lambda: presented.append(link.readlink()))
    if not is_hidden:
        link.with_suffix(".next").replace(link)
    old_hiding.remove()
    assert [each.name for each in presented] == (["peer"] if is_hidden else [])
