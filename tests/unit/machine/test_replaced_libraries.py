"""Library updates: needrestart leaves our services alone, and the charm notices the update."""

from __future__ import annotations

import mmap
import os
import subprocess

import pytest

from backup.restore import peer_transfer
from etcd.release import install
from etcd.server import service
from keeper import systemd_unit
from machine import juju_exec, libraries, systemd

# How needrestart reads a file of conf.d, and how it looks up a service in `override_rc`.
NEEDRESTART = """
our %nrconf = (override_rc => {qr(^dbus) => 0});
my $file = shift;
eval do { local(@ARGV, $/) = $file; <> };
die $@ if $@;
for my $rc (@ARGV) { print "$rc\\n" if grep { $rc =~ /$_/ } keys %{$nrconf{override_rc}} }
"""


@pytest.mark.needs("perl")
def test_needrestart_rule_excludes_only_our_services():
    ours = [
        service.UNIT,
        systemd_unit.UNIT,
        systemd_unit.ORPHANED_UNIT,
        install.INSTALL_UNIT,
        juju_exec.WAKE_UNIT,
        juju_exec.FAILED_UNIT,
        peer_transfer.SHARE_UNIT,
        peer_transfer.RELEASE_UNIT,
        "etcd-wake-etcd-0-1700000000.service",
        "etcd-trial-0123abcd.service",
    ]
    others = ["etcd-operator.service", "my-etcd.service", "ssh.service"]
    libraries.exclude_from_needrestart()
    command = ["perl", "-e", NEEDRESTART, libraries.NEEDRESTART_CONFIG, *ours, *others]
    done = subprocess.run([*command, "dbus.service"], capture_output=True, text=True, check=True)
    assert done.stdout.split() == [*ours, "dbus.service"]


@pytest.mark.parametrize(
    ("name", "protection", "stale"),
    [
        ("lib/libc.so.6", mmap.PROT_READ | mmap.PROT_EXEC, True),
        ("lib/locale-archive", mmap.PROT_READ, False),
        ("bin/etcd", mmap.PROT_READ | mmap.PROT_EXEC, False),  # an upgrade, with its own checks
    ],
)
def test_etcd_needs_restart_after_a_library_is_replaced(
    tmp_path, monkeypatch, name, protection, stale
):
    """This process stands in for etcd, and the file is replaced as dpkg does it."""
    monkeypatch.setattr(libraries, "_SYSTEM_FOLDERS", (str(tmp_path / "lib"),))
    monkeypatch.setattr(systemd, "SLICE", tmp_path)
    monkeypatch.setattr(service, "STARTED", tmp_path / "started")
    service.STARTED.write_text(service.fingerprint())
    (tmp_path / service.UNIT).mkdir()
    (tmp_path / service.UNIT / "cgroup.procs").write_text(f"{os.getpid()}\n")
    path, update = tmp_path / name, tmp_path / "update"
    path.parent.mkdir()
    path.write_bytes(b"old")
    update.write_bytes(b"new")
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, mmap.MAP_PRIVATE, protection):
        assert not service.needs_restart()
        update.replace(path)
        assert service.needs_restart() is stale
    assert not service.needs_restart()
