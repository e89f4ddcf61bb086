"""Filling and slowing a machine's disk, cutting its power, and moving it between machines."""

import errno
import fcntl
import os
import pathlib
import time

import pytest
from machines_support import Make, Trio

from minijuju.machines import system
from minijuju.machines.container import control_group, machine
from minijuju.machines.container import disk as disks

pytestmark = pytest.mark.slow


def time_sync_writes(subject: machine.Machine) -> float:
    """Return the seconds that ten small synchronous writes take."""
    write = ["dd", "if=/dev/zero", "of=/root/synced", "bs=4k", "count=10", "oflag=dsync"]
    begun = time.monotonic()
    subject.run(write)
    return time.monotonic() - begun


def test_slow_disk_affects_only_its_machine(trio: Trio) -> None:
    subject, other, _ = trio
    subject.slow_disk(5)
    slowed = time_sync_writes(subject)
    assert slowed > 1.5
    assert time_sync_writes(other) < slowed
    subject.slow_disk(0)
    assert time_sync_writes(subject) < slowed


def test_io_limit_is_not_inherited(
    make: Make,
) -> None:
    subject = make()
    subject.create()
    subject.start()
    subject.slow_disk(5)
    slowed, device = time_sync_writes(subject), subject.disk.device
    subject.destroy()
    found: list[str] = []
    while device not in found and len(found) < 6:  # Other processes also take loop devices.
        other = make()
        other.create()
        other.start()
        found.append(other.disk.device)
        assert time_sync_writes(other) < slowed
    assert device in found


def test_attached_disk_keeps_size_and_data(trio: Trio, tmp_path: pathlib.Path) -> None:
    disk = disks.Disk(tmp_path / "pool.img", tmp_path / "pool", 64 * 1024**2)
    disk.create()
    disk.mount()
    subject = trio[0]
    subject.attach(disk.mountpoint, "/srv/pool")
    subject.run(["sh", "-c", "echo kept > /srv/pool/kept"])
    fill = ["dd", "if=/dev/zero", "of=/srv/pool/big", "bs=1M", "count=100"]
    assert "No space left" in subject.run(fill, check=False).stderr
    subject.reboot()
    subject.detach("/srv/pool")
    trio[1].attach(disk.mountpoint, "/srv/pool")
    assert trio[1].run(["cat", "/srv/pool/kept"]).stdout == "kept\n"
    trio[1].detach("/srv/pool")
    disk.unmount()
    assert not disk.mounted


def test_full_disk_rejects_writes_until_freed(trio: Trio) -> None:
    subject = trio[0]
    host_before = os.statvfs(subject.directory).f_bavail
    subject.fill_disk()
    write = ["dd", "if=/dev/zero", "of=/root/big", "bs=1M", "count=4", "conv=fsync"]
    assert "No space left" in subject.run(write, check=False).stderr
    subject.free_disk()
    subject.run(write)
    taken = (host_before - os.statvfs(subject.directory).f_bavail) * os.statvfs(
        subject.directory
    ).f_frsize
    assert taken < 2 * 1024**3, "filling a machine's disk must not fill the host's"


def test_power_cut_loses_only_unflushed_data(trio: Trio, tmp_path: pathlib.Path) -> None:
    subject, other, _ = trio
    subject.attach_volume(tmp_path / "volume", "/srv/volume")
    other.run(["sh", "-c", "echo kept > /root/cached"])
    try:
        for text in ("first", "second"):
            files = f"/root/{text} /srv/volume/{text}"
            write = f"for f in {files}; do echo kept > $f; sync $f; echo lost > $f.cached; done"
            subject.run(["sh", "-c", write])
            assert subject.cut_power() == ""
            assert subject.state() is control_group.State.STOPPED
            subject.start()
            read = f"for f in {files}; do cat $f $f.cached; done"
            assert subject.run(["sh", "-c", read], check=False).stdout == "kept\nkept\n"
        assert other.run(["cat", "/root/cached"]).stdout == "kept\n"
    finally:
        subject.detach("/srv/volume")
        disks.Volume(tmp_path / "volume").destroy()


def test_packages_are_flushed_when_installed(trio: Trio) -> None:
    assert trio[0].run(["grep", "-r", "unsafe-io", "/etc/dpkg"], check=False).returncode == 1


def test_power_cut_reports_a_host_that_refuses(trio: Trio, monkeypatch) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.ENOTTY, os.strerror(errno.ENOTTY))

    subject = trio[0]
    subject.run(["sh", "-c", "echo kept > /root/cached"])
    monkeypatch.setattr(fcntl, "ioctl", refuse)
    assert "this host cannot" in subject.cut_power()
    assert subject.state() is control_group.State.STOPPED
    subject.start()
    assert subject.run(["cat", "/root/cached"]).stdout == "kept\n"


def test_no_other_file_system_is_cut_off(trio: Trio, tmp_path: pathlib.Path, monkeypatch) -> None:
    calls = []
    monkeypatch.setattr(fcntl, "ioctl", lambda *given: calls.append(given))
    for mountpoint in (tmp_path, trio[1].disk.mountpoint):
        with pytest.raises(system.Error, match="is not mounted on"):
            disks.Disk(trio[0].disk.file, mountpoint).cut_off()
    assert not calls
