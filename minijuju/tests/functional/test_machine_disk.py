"""Disks of machines: full, slow, and moved from one machine to another."""

from __future__ import annotations

import os
import pathlib
import time

import pytest
from machines_support import Make, Trio

from minijuju.machines import disk as disks
from minijuju.machines import machine

pytestmark = pytest.mark.slow


def synced(one: machine.Machine) -> float:
    """Seconds that ten small writes take, each of them brought to the disk."""
    write = ["dd", "if=/dev/zero", "of=/root/synced", "bs=4k", "count=10", "oflag=dsync"]
    begun = time.monotonic()
    one.run(write)
    return time.monotonic() - begun


def test_given_a_slowed_disk_when_written_then_it_takes_long_and_only_there(trio: Trio) -> None:
    one, other, _ = trio
    one.slow_disk(5)
    slowed = synced(one)
    assert slowed > 1.5
    assert synced(other) < slowed
    one.slow_disk(0)
    assert synced(one) < slowed


def test_given_a_slowed_disk_when_its_machine_is_destroyed_then_the_next_one_is_quick(
    make: Make,
) -> None:
    one = make()
    one.create()
    one.start()
    one.slow_disk(5)
    slowed, device = synced(one), one.disk.device
    one.destroy()
    found: list[str] = []
    while device not in found and len(found) < 6:  # whoever else is on this host takes some, too
        other = make()
        other.create()
        other.start()
        found.append(other.disk.device)
        assert synced(other) < slowed
    assert device in found


def test_given_a_disk_of_its_own_when_attached_then_it_has_its_size_and_survives(
    trio: Trio, tmp_path: pathlib.Path
) -> None:
    disk = disks.Disk(tmp_path / "pool.img", tmp_path / "pool", 64 * 1024**2)
    disk.create()
    disk.mount()
    one = trio[0]
    one.attach(disk.mountpoint, "/srv/pool")
    one.run(["sh", "-c", "echo kept > /srv/pool/kept"])
    fill = ["dd", "if=/dev/zero", "of=/srv/pool/big", "bs=1M", "count=100"]
    assert "No space left" in one.run(fill, check=False).stderr
    one.reboot()
    one.detach("/srv/pool")
    trio[1].attach(disk.mountpoint, "/srv/pool")
    assert trio[1].run(["cat", "/srv/pool/kept"]).stdout == "kept\n"
    trio[1].detach("/srv/pool")
    disk.unmount()
    assert not disk.mounted


def test_given_a_full_disk_when_written_then_it_refuses_until_freed(trio: Trio) -> None:
    one = trio[0]
    host_before = os.statvfs(one.directory).f_bavail
    one.fill_disk()
    write = ["dd", "if=/dev/zero", "of=/root/big", "bs=1M", "count=4", "conv=fsync"]
    assert "No space left" in one.run(write, check=False).stderr
    one.free_disk()
    one.run(write)
    taken = (host_before - os.statvfs(one.directory).f_bavail) * os.statvfs(one.directory).f_frsize
    assert taken < 2 * 1024**3, "filling a machine's disk must not fill the host's"
