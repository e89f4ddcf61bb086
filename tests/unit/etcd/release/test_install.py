"""Installing, staging and unpacking releases, without root or Juju."""

from __future__ import annotations

import contextlib
import errno
import gzip
import hashlib
import io
import os
import pathlib
import random
import shlex
import subprocess
import tarfile
import time

import pytest
import releases

import errors
from etcd.release import install, staging
from etcd.release import tarball as release_tarball
from etcd.server import config as etcd_config
from etcd.server import service
from machine import apt, files, juju_exec, processes, procfs, systemd, users
from support import programs

PROGRAM = programs.program()


def release(path: pathlib.Path, members: dict[str, bytes], mode: str = "w:gz") -> pathlib.Path:
    with tarfile.open(path, mode) as archive:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return path


GOOD = {
    "etcd-v3.5.99-linux-amd64/README.md": b"x",
    "etcd-v3.5.99-linux-amd64/etcd": PROGRAM,
    "etcd-v3.5.99-linux-amd64/etcdctl": PROGRAM,
    "etcd-v3.5.99-linux-amd64/etcdutl": PROGRAM,
}


NEWER = {name: programs.program("3.6.1") for name in GOOD}


def found(machine: pathlib.Path) -> list[str]:
    """List the directory of releases."""
    return sorted(path.name for path in (machine / "lib").iterdir())


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """Install into a temporary directory, without touching users or systemd."""
    lib, bin_ = tmp_path / "lib", tmp_path / "bin"
    bin_.mkdir()
    monkeypatch.setattr(staging, "COMMANDS", bin_)
    monkeypatch.setattr(staging, "PACKAGED", tmp_path / "packaged")
    monkeypatch.setattr(service, "INSTALLED", lib / "etcd")
    monkeypatch.setattr(service, "DATA_ROOT", tmp_path / "data")
    monkeypatch.setattr(service, "UNIT_FILE", tmp_path / "etcd.service")
    monkeypatch.setattr(service, "START_SCRIPT", tmp_path / "etc" / "start.sh")
    monkeypatch.setattr(users, "ensure_user", lambda *_: False)
    monkeypatch.setattr(service, "ensure_unit", lambda *_: False)
    return tmp_path


def test_release_is_active_without_data(machine):
    for _ in range(2):
        install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
        assert service.version() == (3, 5, 99)
        folder = staging.folder(staging.active())
        assert folder.name.startswith("etcd-3.5.99-")
        assert (machine / "bin" / "etcdctl").resolve() == folder / "etcdctl"
        assert found(machine) == ["etcd", folder.name, "etcd.offered"]
    install.install_etcd(release(machine / "newer.tar.gz", NEWER))
    assert service.version() == (3, 6, 1)


def test_release_is_only_staged_with_data(machine):
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    (machine / "data" / "current").mkdir(parents=True)
    install.install_etcd(release(machine / "newer.tar.gz", NEWER))
    assert service.version() == (3, 5, 99)
    old, new = staging.active(), staging.staged()
    assert new.startswith("3.6.1-")
    staging.switch(new)
    assert service.version() == (3, 6, 1)
    assert staging.previous() == old
    staging.remove_unused(forget=False)
    staging.switch(old)
    assert service.version() == (3, 5, 99)
    install.install_etcd(machine / "etcd.tar.gz")
    staging.remove_unused(forget=True)
    assert found(machine) == ["etcd", f"etcd-{old}", "etcd.offered"]


def test_partial_release_is_removed(machine, monkeypatch):
    def killed(path, **_):
        raise SystemExit(path.name)

    with monkeypatch.context() as patched, contextlib.suppress(SystemExit):
        patched.setattr(staging.shutil, "rmtree", killed)
        install.install_etcd(release(machine / "bad.tar.gz", {"etcd-v3.5.99/etcd": b"no program"}))
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    assert len(found(machine)) == 4
    staging.remove_unused(forget=True)
    assert found(machine) == ["etcd", f"etcd-{staging.active()}", "etcd.offered"]


def test_unreadable_link_keeps_active_release(machine, monkeypatch):
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    read = os.readlink

    def stumbles(path, **how):
        if str(path).startswith(str(machine / "lib" / "etcd")):
            raise OSError(errno.ENOMEM, os.strerror(errno.ENOMEM), str(path))
        return read(path, **how)

    monkeypatch.setattr(os, "readlink", stumbles)
    with contextlib.suppress(errors.EtcdError):
        staging.remove_unused(forget=False)
    monkeypatch.undo()
    assert len(list((machine / "lib").glob("etcd-3.5.99-*/etcd"))) == 1


def test_unreadable_data_prevents_switch(machine, monkeypatch):
    """The release was not dry-run on the data, and a switch cannot always be undone."""
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    (machine / "data" / "current").mkdir(parents=True)
    seen, runs = os.stat, staging.active()

    def stumbles(path, **how):
        if str(path) == str(machine / "data" / "current"):
            # Python 3.12 ignores this error in a glob, and later versions ignore all.
            raise PermissionError(errno.ENOMEM, os.strerror(errno.ENOMEM), str(path))
        return seen(path, **how)

    monkeypatch.setattr(os, "stat", stumbles)
    with contextlib.suppress(errors.InstallError):
        install.install_etcd(release(machine / "newer.tar.gz", NEWER))
    assert staging.active() == runs


def test_unmounted_data_prevents_switch(machine, monkeypatch):
    """After an unattended upgrade and reboot, a hook may run before the disk is mounted."""
    package(machine, "3.5.16")
    install.install_etcd()
    monkeypatch.setattr(etcd_config, "CONFIG", machine / "etcd.conf.yaml")
    etcd_config.CONFIG.touch()
    package(machine, "3.6.1")
    install.install_etcd()
    assert service.version() == (3, 5, 16)
    assert staging.staged().startswith("3.6.1-")


def test_cleanup_keeps_foreign_directories(machine):
    """The parent directory is shared, and may hold an operator's own releases or tools."""
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    others = ["etcd-backup", "etcd-v3.5.9-linux-amd64"]
    for name in (*others, "etcd-3.5.16-0123456789ab"):
        (machine / "lib" / name).mkdir()
        (machine / "lib" / name / "etcdctl").touch()
    staging.remove_unused(forget=True)
    assert found(machine) == sorted(["etcd", f"etcd-{staging.active()}", "etcd.offered", *others])


def package(
    machine: pathlib.Path, version: str, names: tuple[str, ...] = ("etcd", "etcdctl")
) -> None:
    """Install the distribution's etcd as dpkg does, renaming each file into place."""
    (machine / "packaged").mkdir(exist_ok=True)
    for name in names:
        (machine / "new").write_bytes(programs.program(version))
        (machine / "new").chmod(0o755)
        (machine / "new").rename(machine / "packaged" / name)


def test_staging_waits_for_dpkg(machine, monkeypatch):
    """The tools are a separate package, so staging too early would mix two versions."""
    updates = machine / "updates"
    updates.mkdir()
    monkeypatch.setattr(apt, "_DPKG_JOURNAL", updates)
    package(machine, "3.5.16")
    install.install_etcd()
    package(machine, "3.5.30")
    (updates / "0000").touch()
    assert not staging.package_changed()
    (updates / "0000").unlink()
    assert staging.package_changed()


def test_package_upgrade_keeps_active_release(machine):
    package(machine, "3.5.16")
    install.install_etcd()
    assert service.version() == (3, 5, 16)
    assert not staging.package_changed()
    assert list((machine / "bin").iterdir()) == [], "people have the package's"
    (machine / "data" / "current").mkdir(parents=True)
    package(machine, "3.5.30")
    assert staging.package_changed()
    assert service.version() == (3, 5, 16)
    install.install_etcd()
    assert service.version() == (3, 5, 16)
    assert staging.staged().startswith("3.5.30-")
    assert not staging.package_changed()
    staging.switch(staging.staged())
    assert service.version() == (3, 5, 30)


def test_rebuilt_package_is_staged_once(machine):
    """A rebuilt package can have the same binary with a new mtime."""
    package(machine, "3.5.16")
    install.install_etcd()
    (machine / "data" / "current").mkdir(parents=True)
    package(machine, "3.5.16")
    os.utime(machine / "packaged" / "etcd", (1, 1))
    runs = service.binary("etcd").stat()
    install.install_etcd()
    assert not staging.package_changed()
    assert service.binary("etcd").stat().st_mtime == runs.st_mtime, "etcd would be restarted"


@pytest.mark.parametrize("order", [("etcd", "etcdctl"), ("etcdctl", "etcd")])
def test_tools_stay_with_their_etcd_version(machine, order):
    """Unattended upgrades install the packages one by one, and a hook may run in between."""
    package(machine, "3.4.30")
    install.install_etcd()
    (machine / "data" / "current").mkdir(parents=True)
    for name in order:
        package(machine, "3.4.35", (name,))
        assert staging.package_changed()
        install.install_etcd()
        assert not staging.package_changed()
    for release, version in ((staging.active(), "3.4.30"), (staging.staged(), "3.4.35")):
        assert release.startswith(version)
        for name in order:
            assert (staging.folder(release) / name).read_bytes() == programs.program(version)


def test_missing_tools_are_installed(machine, monkeypatch):
    """apt may have been interrupted between the two packages, and a restore needs the tools."""
    package(machine, "3.5.16")
    (machine / "packaged" / "etcdctl").unlink()
    monkeypatch.setattr(apt, "is_available", lambda _: True)
    monkeypatch.setattr(apt, "install", lambda *_, **__: package(machine, "3.5.16"))
    install.install_etcd()
    assert service.binary("etcdctl").parent == service.INSTALLED


@pytest.mark.parametrize("by", ["package", "resource"])
def test_refresh_needs_no_etcd_restart(machine, by):
    """The binary's size and mtime decide whether etcd needs a restart."""
    package(machine, "3.5.16")
    if by == "resource":
        old = machine / "lib" / "etcd-3.5.16"
        old.parent.mkdir()
        (machine / "packaged").rename(old)
        (old / "release.sha256").write_text("0" * 64)
        service.INSTALLED.symlink_to(old)
    ran = service.binary("etcd") if by == "resource" else machine / "packaged" / "etcd"
    details = ran.stat()
    (machine / "data" / "current").mkdir(parents=True)
    install.install_etcd(release(machine / "etcd.tar.gz", GOOD))
    now = service.binary("etcd").stat()
    assert (now.st_size, now.st_mtime_ns) == (details.st_size, details.st_mtime_ns)
    assert service.version() == (3, 5, 16)
    assert staging.staged().startswith("3.5.99-")


def test_refresh_keeps_operator_directory(machine):
    """The directory could be /usr/local/bin, with everything else in it."""
    package(machine, "3.5.16")
    (machine / "packaged" / "other").touch()
    service.INSTALLED.parent.mkdir()
    service.INSTALLED.symlink_to(machine / "packaged")
    staging.preserve_active()
    assert staging.active().startswith("3.5.16-") and service.version() == (3, 5, 16)
    assert (machine / "packaged" / "other").exists()


@pytest.mark.parametrize(
    ("members", "sentence"),
    [
        ({"notes.txt": b"hello"}, "no etcd and no etcdctl"),
        ({"x/etcd": PROGRAM}, "no etcdctl"),
        ({"x/etcd": b"\x7fELF nonsense", "x/etcdctl": PROGRAM}, "etcd is for an unknown"),
        ({"x/etcd": b"#!/bin/sh\necho 3\n", "x/etcdctl": PROGRAM}, "etcd is for an unknown"),
        (
            {"x/etcd": PROGRAM[:150], "x/etcdctl": PROGRAM},
            "etcd binary does not run",
        ),
        (
            {"x/etcd": programs.program(machine=183), "x/etcdctl": PROGRAM},
            "etcd is for arm64, etcdc",
        ),
        ({"x/etcd": PROGRAM, "x/etcdctl": programs.program("3.5.98")}, r"etcdctl 3\.5\.98\)"),
        (
            {"x/etcd": programs.program("3.6.1"), "x/etcdctl": programs.program("3.6.1")},
            "no etcdutl",
        ),
        ({"x/etcd": b"", "x/etcdctl": PROGRAM}, "of 0 bytes"),
    ],
)
def test_invalid_tarball_changes_nothing(machine, members, sentence):
    good = release(machine / "etcd.tar.gz", GOOD)
    install.install_etcd(good)
    before = found(machine)
    bad = release(machine / "bad.tar.gz", members)
    with pytest.raises(errors.InstallError, match=sentence) as caught:
        install.install_etcd(bad)
    assert "Nothing was changed" in str(caught.value)
    assert service.version() == (3, 5, 99)
    assert found(machine) == before


@pytest.fixture
def bundled(machine, monkeypatch) -> tuple[str, ...]:
    """A charm that carries three releases, packed as by `charmcraft pack`."""
    monkeypatch.setattr(staging, "BUNDLED", machine / "releases")
    staging.BUNDLED.mkdir()
    for version in ("3.6.9", "3.6.16", "3.5.35"):
        for name in release_tarball.PROGRAMS:
            (machine / name).write_bytes(programs.program(version))
        releases.write_tarball(machine, version, staging.BUNDLED)
    return staging.bundled()


def test_only_the_bundled_release_in_use_is_unpacked(machine, bundled):
    assert [name.partition("-")[0] for name in bundled] == ["3.5.35", "3.6.9", "3.6.16"]
    package(machine, "3.4.30")
    install.install_etcd(staging.bundled_tarball())
    assert found(machine) == ["etcd", f"etcd-{bundled[-1]}", "etcd.offered"]
    assert (machine / "bin" / "etcdctl").resolve().parent == staging.folder(bundled[-1])
    assert not staging.follows_package() and not staging.package_changed()
    staging.switch(bundled[0])
    assert service.version() == (3, 5, 35)


def test_later_minor_version_is_offered_only_for_its_own_data(machine, bundled):
    for name in release_tarball.PROGRAMS:
        (machine / name).write_bytes(programs.program("3.7.5"))
    releases.write_tarball(machine, "3.7.5", staging.BUNDLED)
    install.install_etcd(staging.bundled_tarball())
    assert service.version() == (3, 6, 16)
    offered = [staging.offered((3, minor)).partition("-")[0] for minor in (5, 6, 7, 8)]
    assert offered == ["3.6.16", "3.6.16", "3.7.5", "3.6.16"]
    package(machine, "3.4.30")
    install.install_etcd()
    assert staging.offered((3, 7)).startswith("3.4.30")


def test_damaged_bundled_release_changes_nothing(machine, bundled):
    install.install_etcd(staging.bundled_tarball(bundled[0]))
    before, tarball = found(machine), staging.bundled_tarball()
    tarball.write_bytes(tarball.read_bytes()[:-20])
    for use in (lambda: install.install_etcd(tarball), lambda: staging.switch(bundled[-1])):
        with pytest.raises(errors.InstallError, match=r"bundled.*damaged.*juju refresh"):
            use()
    assert (found(machine), staging.active(), staging.staged()) == (before, *bundled[:1] * 2)


def test_charm_without_releases_is_an_error(machine, monkeypatch):
    monkeypatch.setattr(staging, "BUNDLED", machine / "missing")
    with pytest.raises(errors.InstallError, match="missing"):
        staging.bundled_tarball()


def test_non_tarball_is_rejected(machine):
    path = machine / "x"
    path.write_bytes(b"this is no archive at all")
    with pytest.raises(errors.InstallError, match="gzip-compressed tarball"):
        install.install_etcd(path)
    tarball = release(machine / "etcd.tar.gz", GOOD)
    path.write_bytes(tarball.read_bytes()[:-40])
    with pytest.raises(errors.InstallError, match="Nothing was changed"):
        install.install_etcd(path)


def test_unpack_never_writes_outside(tmp_path):
    tarball = release(
        tmp_path / "x.tar.gz",
        {"../../etcd": PROGRAM, "/tmp/etcdctl": PROGRAM, "../evil": b"x"},
    )
    folder = tmp_path / "deep" / "folder"
    folder.mkdir(parents=True)
    release_tarball.unpack(tarball, folder)
    assert sorted(p.name for p in folder.iterdir()) == ["etcd", "etcdctl"]
    assert sorted(p.name for p in tmp_path.iterdir()) == ["deep", "x.tar.gz"]


@pytest.mark.parametrize("kind", [tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.REGTYPE])
def test_decompression_bomb_is_rejected(tmp_path, kind):
    """The archive has a header or a file that claims 8 GiB and consists of zeros."""
    entry = tarfile.TarInfo("x")
    entry.type, entry.size = kind, 8 << 30
    packed = gzip.compress(b"\0" * (64 << 20), 1)
    (tmp_path / "x.tar.gz").write_bytes(gzip.compress(entry.tobuf()) + packed)
    with pytest.raises(errors.InstallError, match="damaged"):
        release_tarball.unpack(tmp_path / "x.tar.gz", tmp_path)


def test_other_compression_is_rejected(tmp_path):
    for mode in ("w:xz", "w:bz2"):
        with pytest.raises(errors.InstallError, match="gzip"):
            release_tarball.unpack(release(tmp_path / "x.tar", GOOD, mode), tmp_path)


def sums(members: dict[str, bytes], mark: str = " ") -> bytes:
    """Return the output of `sha256sum` for these files."""
    lines = (f"{hashlib.sha256(data).hexdigest()} {mark}{name}" for name, data in members.items())
    return "\n".join(lines).encode() + b"\n"


def test_plain_tar_needs_sha256sums(
    tmp_path,
):
    """A tar archive has no checksum of its file contents."""
    with pytest.raises(errors.InstallError, match="no SHA256SUMS"):
        release_tarball.unpack(release(tmp_path / "x.tar", GOOD, "w:"), tmp_path)
    summed = {**GOOD, "SHA256SUMS": sums(GOOD, "*")}
    release_tarball.unpack(release(tmp_path / "x.tar", summed, "w:"), tmp_path)


@pytest.mark.parametrize("mode", ["w:", "w:gz"])
@pytest.mark.parametrize(
    "listed",
    [
        {**GOOD, "etcd-v3.5.99-linux-amd64/etcdctl": b"other"},
        {name: data for name, data in GOOD.items() if not name.endswith("/etcdctl")},
        {"etcd-v3.5.99-linux-amd64.tar.gz": b"the sums of the published archives"},
    ],
    ids=["another checksum", "left out", "of archives"],
)
def test_wrong_sha256sums_are_rejected(tmp_path, listed, mode):
    members = {"x/SHA256SUMS": sums(listed), **GOOD}
    with pytest.raises(errors.InstallError, match=r"checksum for .*etcdctl"):
        release_tarball.unpack(release(tmp_path / "x.tar", members, mode), tmp_path)


def test_any_flipped_bit_is_rejected(tmp_path):
    """The exceptions do not affect the contents: gzip's header and its final padding bits."""
    drawn = random.Random(7)
    filler = drawn.randbytes(40_000)
    members = {name: programs.program(filler=filler[:20_000]) + filler for name in GOOD}
    tarball = release(tmp_path / "x.tar.gz", members)
    good = tarball.read_bytes()
    head = good.index(b"\0", 10) + 1  # ten fixed bytes, then the file name
    places = {*range(head + 8), *range(len(good) - 64, len(good))}
    places |= set(drawn.sample(range(head, len(good)), 120))
    accepted = []
    for place in sorted(places):
        flipped = bytearray(good)
        flipped[place] ^= 1 << drawn.randrange(8)
        tarball.write_bytes(flipped)
        try:
            release_tarball.unpack(tarball, tmp_path)
        except errors.InstallError:
            continue
        accepted.append(place)
        for name in ("etcd", "etcdctl", "etcdutl"):
            assert (tmp_path / name).read_bytes() == members[f"etcd-v3.5.99-linux-amd64/{name}"]
    assert {place for place in accepted if place >= head} <= {len(good) - 9}


def test_trailing_garbage_is_rejected(tmp_path):
    tarball = release(tmp_path / "x.tar.gz", GOOD)
    tarball.write_bytes(tarball.read_bytes() + b"more")
    with pytest.raises(errors.InstallError, match="is damaged"):
        release_tarball.unpack(tarball, tmp_path)


@pytest.fixture
def commands(tmp_path, monkeypatch):
    """Install fake commands that record their arguments."""
    for name in ("systemctl", "systemd-run"):
        (tmp_path / name).write_text(
            f'#!/bin/sh\nfor a in "$@"; do echo "$a"; done >> {tmp_path}/{name}.calls\n'
        )
        (tmp_path / name).chmod(0o755)
    monkeypatch.setattr(processes, "PATH", f"{tmp_path}:/usr/bin:/bin")
    return tmp_path


def test_scheduled_reconcile_replaces_previous(commands, monkeypatch):
    monkeypatch.setattr(juju_exec.DUE, "path", commands / "due")
    juju_exec.DUE.path.touch()
    juju_exec.schedule_hook(2.5, "etcd/0")
    assert not juju_exec.DUE.exists()
    stopped = (commands / "systemctl.calls").read_text().splitlines()
    assert stopped == ["stop", "etcd-wake-etcd-0-*.timer"]
    ran = (commands / "systemd-run.calls").read_text().splitlines()
    assert "--on-active=2.500s" in ran and "--collect" in ran
    assert any(a.startswith("--unit=etcd-wake-etcd-0-") for a in ran)
    assert ran[-2:] == ["/usr/bin/touch", str(juju_exec.DUE)]


def test_unprivileged_trigger_uses_path_unit(commands, monkeypatch):
    """The keeper triggers a hook without calling systemd, which could deny the request."""
    units, charm = commands / "units", pathlib.Path("/var/lib/juju/agents/unit-etcd-0/charm")
    units.mkdir()
    monkeypatch.setattr(systemd, "SYSTEM_UNITS", units)
    monkeypatch.setattr(juju_exec.WAKE, "path", commands / "wake")
    assert juju_exec.ensure_trigger_units("etcd/0", charm)
    called = (commands / "systemctl.calls").read_text().splitlines()
    assert called[-2:] == ["restart", "etcd-wake.path"]
    assert called[called.index("enable") + 1] == "etcd-wake.path"
    (commands / "systemctl.calls").unlink()
    assert not juju_exec.ensure_trigger_units("etcd/0", charm)
    juju_exec.trigger_hook()
    assert juju_exec.WAKE.exists()
    assert not (commands / "systemctl.calls").exists()
    assert not (commands / "systemd-run.calls").exists()
    assert f"PathExists={juju_exec.WAKE}" in (units / "etcd-wake.path").read_text().splitlines()
    service = (units / "etcd-wake.service").read_text().splitlines()
    removes = next(n for n, line in enumerate(service) if juju_exec.render_condition() in line)
    runs = next(n for n, line in enumerate(service) if line.startswith("ExecStart="))
    assert removes < runs, "a file that comes while it runs is met afterwards"
    assert "StartLimitIntervalSec=0" in service, "systemd would give the path up"
    assert not any(line.startswith("Condition") for line in service), "the file would stay"


@pytest.mark.parametrize(
    ("result", "failed", "begun", "starts"),
    [
        ("success", True, 7, False),
        ("exec-condition", True, 7, False),
        ("exit-code", False, 7, False),
        ("exit-code", True, 7, True),
        ("exit-code", False, 0, True),  # its disk was mounted too late at boot
        ("success", False, 0, False),
    ],
)
def test_failed_etcd_restarts_without_juju(commands, monkeypatch, result, failed, begun, starts):
    """The cause may clear long before a hook can run, and quorum must not wait for Juju."""
    (commands / "units").mkdir()
    monkeypatch.setattr(systemd, "SYSTEM_UNITS", commands / "units")
    juju_exec.ensure_trigger_units("etcd/0", pathlib.Path("/charm"))
    lines = (commands / "units" / juju_exec.FAILED_UNIT).read_text().splitlines()
    (line,) = (x.partition("+")[2] for x in lines if x.startswith("ExecStopPost="))
    (bound,) = (x.partition("=")[2] for x in lines if x.startswith("TimeoutStopSec="))
    assert int(bound) > int(line.partition("sleep ")[2].split()[0]), "systemd's own may be shorter"
    shown = f'[ "$1" != show ] || echo InactiveExitTimestampMonotonic={begun}\n'
    fails = f'[ "$*" != "--quiet is-failed etcd.service" ] || exit {int(not failed)}'
    for name, code in (
        ("systemctl", shown + fails),
        ("sleep", ""),
    ):
        (commands / name).write_text(f'#!/bin/sh\necho "$*" >> {commands}/{name}.calls\n{code}\n')
        (commands / name).chmod(0o755)
    variables = {"SERVICE_RESULT": result, "PATH": f"{commands}:/usr/bin:/bin"}
    subprocess.run(shlex.split(line.replace("$$", "$")), env=variables, check=False, timeout=20)
    calls = commands / "systemctl.calls"
    called = calls.read_text().splitlines() if calls.exists() else []
    assert ("--no-block start etcd.service" in called) is starts


def test_trigger_on_full_disk_raises_etcd_error(tmp_path, monkeypatch):
    monkeypatch.setattr(juju_exec.WAKE, "path", tmp_path / "missing" / "wake")
    with pytest.raises(errors.ToolError, match="cannot be written"):
        juju_exec.trigger_hook()


def test_mount_is_found_behind_link(tmp_path, monkeypatch):
    (tmp_path / "juju").symlink_to(tmp_path / "disk")  # like a relocated /var/lib/juju
    monkeypatch.setattr(procfs, "_MOUNTS", tmp_path / "mountinfo")
    procfs._MOUNTS.write_text(f"57 28 8:1 / {tmp_path}/disk/data rw,relatime - ext4 /dev/sdb rw\n")
    assert files.is_mount(tmp_path / "juju" / "data")


def test_undecodable_mount_name_is_tolerated(tmp_path, monkeypatch):
    monkeypatch.setattr(procfs, "_MOUNTS", tmp_path / "mountinfo")
    line = "57 28 8:1 / {} rw,relatime - ext4 /dev/sdb rw\n"
    procfs._MOUNTS.write_bytes(line.format("/media/B\xfccher").encode("latin-1"))
    assert not files.is_mount(tmp_path)


def test_mount_name_may_have_odd_line_breaks(tmp_path, monkeypatch):
    """The kernel escapes only spaces, tabs and newlines in a mount's name."""
    monkeypatch.setattr(procfs, "_MOUNTS", tmp_path / "mountinfo")
    line = "57 28 0:9 /{0} {1} rw - fuse.sshfs host:/a{0} rw\n"
    procfs._MOUNTS.write_text(
        line.format("\x0c", "/mnt") + line.format("\N{NO-BREAK SPACE}", tmp_path)
    )
    assert files.is_mount(tmp_path)


def test_mounts_and_free_space_are_read(tmp_path, monkeypatch):
    assert files.is_mount(pathlib.Path("/proc")) and not files.is_mount(tmp_path)
    monkeypatch.setattr(procfs, "_MOUNTS", tmp_path / "mountinfo")  # a bind mount
    procfs._MOUNTS.write_text(f"57 28 8:1 /srv {tmp_path} rw,relatime - ext4 /dev/sda1 rw\n")
    assert files.is_mount(tmp_path)
    assert files.free_bytes(tmp_path / "not" / "there") > 0
    for mode in (0o750, 0o750, 0o700):
        files.ensure_dir(tmp_path / "a" / "b", mode)
        assert (tmp_path / "a" / "b").stat().st_mode & 0o7777 == mode


def test_import_works_on_other_platforms():
    assert "charmhelpers.fetch" not in vars(apt)


def test_file_can_be_kept_in_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "MEMORY", tmp_path / "run")
    path, file = tmp_path / "state.db", tmp_path / "run" / "etcd-0.db"
    path.write_text("old")
    for text in ("first", "second"):
        files.keep_in_memory(path, file.name)
        path.write_text(text)
        assert file.read_text() == text
    assert file.stat().st_mode & 0o777 == 0o600
    (file.parent / "other").touch()
    files.remove_from_memory(file.name)
    assert [each.name for each in file.parent.iterdir()] == ["other"], "another unit's"
    (file.parent / "other").unlink()
    files.remove_from_memory(file.name)
    assert not file.parent.exists()


def test_successful_retry_clears_problem(tmp_path, monkeypatch):
    refuse = _packages(tmp_path, monkeypatch)
    assert not install.install(None)
    assert install.install_problem() == "no room for etcd"
    assert install.failed_recently()
    os.utime(install._PROBLEM.path, (time.time() - 300,) * 2)
    assert not install.failed_recently(), "it is Juju's next tick"
    refuse.sentence = ""
    assert install.install(None)
    assert install.install_problem() == ""


def test_tool_timeout_leaves_install_pending(tmp_path, monkeypatch):
    """Otherwise no later hook would install etcd on a machine shared with other units."""
    _packages(tmp_path, monkeypatch)

    def busy(*_):
        raise errors.ToolError("apt-cache could not be run: it took 30 s")

    monkeypatch.setattr(install, "install_etcd", busy)
    assert not install.install(None)
    assert install.install_problem() == "apt-cache could not be run: it took 30 s"


def test_failed_install_survives_reboot(tmp_path, monkeypatch):
    _packages(tmp_path, monkeypatch)
    made: list[str] = []
    monkeypatch.setattr(users, "ensure_user", lambda name, _: made.append(name))
    assert not install.install(None)
    assert service.USER in made
    install._PROBLEM.remove()  # as a reboot does
    assert "will retry" in install.install_problem()


def test_interrupted_install_is_retried(tmp_path, monkeypatch):
    refuse = _packages(tmp_path, monkeypatch)
    monkeypatch.setattr(
        processes, "check_output", lambda command: ""
    )  # it starts and never finishes
    install.begin_install(None, tmp_path)
    monkeypatch.setattr(systemd, "service_active", lambda name: False)
    install.await_install()
    assert not install.await_packages()
    assert "will retry" in install.install_problem()
    refuse.sentence = ""
    assert install.install(None)
    assert install.install_problem() == ""


def test_wait_for_install_is_bounded(tmp_path, monkeypatch):
    _packages(tmp_path, monkeypatch)
    monkeypatch.setattr(processes, "check_output", lambda command: "")
    monkeypatch.setattr(install, "_INSTALL_WAIT", 0.1)
    install.begin_install(None, tmp_path)
    monkeypatch.setattr(systemd, "service_active", lambda name: True)
    install.await_install()
    assert install.is_installing()
    assert not install.await_packages()


def test_installation_succeeds_without_nftables(tmp_path, monkeypatch):
    _packages(tmp_path, monkeypatch)
    installed = []

    def install_packages(*names, **_):
        if "nftables" in names:
            raise errors.InstallError("apt cannot install nftables")
        installed.extend(names)

    monkeypatch.setattr(apt, "install", install_packages)
    monkeypatch.setattr(install, "install_etcd", lambda *_: None)
    monkeypatch.setattr(install.libraries, "exclude_from_needrestart", lambda: None)
    assert install.install(None) and installed == ["rclone", "zstd"]


def test_etcd_installs_without_rclone(machine, monkeypatch):
    """apt installs none of the requested packages if one of them is unknown."""
    monkeypatch.setattr(install._PROBLEM, "path", machine / "run" / "problem")
    monkeypatch.setattr(install._BEGUN, "path", machine / "var" / "installing")
    monkeypatch.setattr(apt, "is_available", lambda name: name != "rclone")
    monkeypatch.setattr(systemd, "service_active", lambda _: False)
    asked = []

    def put_in(*names, **_):
        asked.append(names)
        if "rclone" in names:
            raise errors.InstallError("apt cannot install rclone")
        package(machine, "3.5.16")
        return True

    monkeypatch.setattr(apt, "install", put_in)
    assert not install.install(None)
    tools = ("rclone", "zstd")
    assert asked == [("etcd-server", "etcd-client", "zstd"), (*tools, "nftables"), tools]
    assert service.version() == (3, 5, 16)
    assert install.install_problem() == "apt cannot install rclone"
    assert install.await_packages()


@pytest.mark.parametrize("fails", [False, True])
def test_wait_for_packages_ends_at_download(tmp_path, monkeypatch, fails):
    archive = _Archive(fails=fails)
    put_in = apt.install
    _packages(tmp_path, monkeypatch)
    monkeypatch.setattr(apt, "is_installed", archive.installed.__contains__)
    monkeypatch.setattr(apt, "install", put_in)
    monkeypatch.setattr(apt, "_fetch", lambda: archive)
    monkeypatch.setattr(processes, "check_output", lambda command: "")
    monkeypatch.setattr(systemd, "service_active", lambda name: True)
    monkeypatch.setattr(install, "_INSTALL_WAIT", 0.1)
    install.begin_install(None, tmp_path)
    with contextlib.suppress(errors.InstallError):
        install._install_packages("etcd-server")
    assert install.await_packages() is not fails
    monkeypatch.setattr(systemd, "service_active", lambda name: False)
    assert not install.await_packages()  # it finished without installing etcd


def test_interrupted_dpkg_is_finished_first(tmp_path, monkeypatch):
    """Until then, apt fails with `dpkg was interrupted`."""
    updates, bin_ = tmp_path / "updates", tmp_path / "bin"
    for folder in (updates, bin_):
        folder.mkdir()
    (updates / "0001").write_text("Package: etcd-server\n")
    (bin_ / "dpkg").write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/said\nrm {updates}/*\n')
    (bin_ / "dpkg").chmod(0o755)
    monkeypatch.setattr(processes, "PATH", f"{bin_}:/usr/bin:/bin")
    monkeypatch.setattr(apt, "_DPKG_JOURNAL", updates, raising=False)
    monkeypatch.setattr(apt, "is_available", lambda _: True)

    class Interrupted(_Archive):
        def apt_install(self, names, options, quiet):
            self.fails = any(updates.iterdir())
            super().apt_install(names, options, quiet)

    archive = Interrupted(fails=False)
    monkeypatch.setattr(apt, "_fetch", lambda: archive)
    monkeypatch.setattr(apt, "is_installed", archive.installed.__contains__)
    assert apt.install("etcd-server")
    assert apt.install("etcd-client")
    assert (tmp_path / "said").read_text() == "--force-confold --configure -a\n"


def test_install_runs_directly_without_systemd(tmp_path, monkeypatch):
    _packages(tmp_path, monkeypatch).sentence = ""
    monkeypatch.setattr(processes, "check_output", _no_systemd)
    install.begin_install(None, tmp_path)
    assert not install.is_installing()
    assert install.install_problem() == ""


def _no_systemd(_: object) -> str:
    raise errors.ToolError("systemd-run could not be run")


def _packages(tmp_path, monkeypatch) -> _Refusing:
    """A fake installer that fails until its error message is cleared."""
    monkeypatch.setattr(install._PROBLEM, "path", tmp_path / "run" / "problem")
    monkeypatch.setattr(install._BEGUN, "path", tmp_path / "lib" / "installing")
    monkeypatch.setattr(apt, "install", lambda *names, **_: True)
    monkeypatch.setattr(users, "ensure_user", lambda *names: True)
    monkeypatch.setattr(install, "install_etcd", refuse := _Refusing())
    monkeypatch.setattr(apt, "is_installed", lambda name: False)
    monkeypatch.setattr(apt, "is_available", lambda name: True)
    monkeypatch.setattr(service, "INSTALLED", tmp_path / "installed")
    monkeypatch.setattr(service, "binary", lambda name, must_exist=True: tmp_path / "no-etcd")
    return refuse


class _Archive:
    """A fake apt that reports the end of the download, unless the archive is unreachable."""

    def __init__(self, fails):
        self.fails = fails
        self.installed = set()

    def apt_update(self):
        pass

    def apt_install(self, names, options, quiet):
        if self.fails:
            return
        key = "--option=DPkg::Pre-Invoke::="
        [command] = [each.removeprefix(key) for each in options if each.startswith(key)]
        subprocess.run(["sh", "-c", command], check=True)
        self.installed |= {*names}


class _Refusing:
    sentence = "no room for etcd"

    def __call__(self, *_):
        if self.sentence:
            raise errors.InstallError(self.sentence)


@pytest.mark.parametrize(
    ("on_path", "packaged", "lacking"),
    [(True, False, False), (False, True, False), (False, False, True)],
)
def test_tool_is_lacking_if_apt_can_bring_it_back(
    monkeypatch, on_path, packaged, lacking, lacks_tools=install.lacks_tools
):
    monkeypatch.setattr(install.processes, "which", lambda name: on_path or name != "rclone")
    monkeypatch.setattr(apt, "is_installed", lambda _: packaged)
    assert lacks_tools() is lacking
