"""Build a machine image.

On a Debian host, the image's `/etc/os-release` claims to be Ubuntu 24.04, because charms check
that file. `/usr/lib/os-release` and `/etc/debian_version` still say Debian.
"""

import contextlib
import dataclasses
import hashlib
import json
import os
import pathlib
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
lazy from collections.abc import Generator

from minijuju.machines import build_root, image_recipe, package_sources, system

REPOSITORY = "/usr/share/minijuju/repository"
"""The path of the local apt repository in a machine."""
type Progress = Callable[[str], None]
_BASE_PACKAGES = (
    "adduser",
    "ca-certificates",
    "curl",
    "dbus",
    "iproute2",
    "iputils-ping",
    "less",
    "lsb-release",
    "netbase",
    "openssl",
    "procps",
    "python3",
    "python3-apt",
    "python3-venv",
    "rsync",
    "sudo",
    "systemd",
    "systemd-sysv",
    "tzdata",
    "xz-utils",
)
_MASKED_UNITS = (
    "apt-daily-upgrade.timer",
    "apt-daily.timer",
    "console-getty.service",
    "container-getty@.service",
    "dev-hugepages.mount",
    "dpkg-db-backup.timer",
    "e2scrub_all.timer",
    "e2scrub_reap.service",
    "fstrim.timer",
    "getty.target",
    "ldconfig.service",
    "systemd-firstboot.service",
    "systemd-logind.service",
    "systemd-networkd.service",
    "systemd-networkd.socket",
    "systemd-timesyncd.service",
    "tmp.mount",
)
_UBUNTU_OS_RELEASE = """\
PRETTY_NAME="Ubuntu 24.04 LTS"
NAME="Ubuntu"
VERSION_ID="24.04"
VERSION="24.04 LTS (Noble Numbat)"
VERSION_CODENAME=noble
ID=ubuntu
ID_LIKE=debian
UBUNTU_CODENAME=noble
"""
_UBUNTU_LSB_RELEASE = """\
DISTRIB_ID=Ubuntu
DISTRIB_RELEASE=24.04
DISTRIB_CODENAME=noble
DISTRIB_DESCRIPTION="Ubuntu 24.04 LTS"
"""
_DPKG_CONFIGURATION = """\
force-unsafe-io
path-exclude=/usr/share/man/*
path-exclude=/usr/share/locale/*
path-include=/usr/share/locale/locale.alias
"""
_PHASES = (
    ("I: installing remaining packages", "installing the system"),
    ("I: extracting archives", "installing the core packages"),
    ("I: running apt-get update", "downloading packages"),
)
"""The mmdebstrap output that starts each phase, and our progress message. Last phase first."""
_NETWORK_UNIT = """\
[Unit]
Description=Addresses of this machine
DefaultDependencies=no
After=systemd-tmpfiles-setup.service
Before=network-pre.target network.target network-online.target
Wants=network.target network-online.target
ConditionPathExists=/etc/minijuju/network

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/sbin/ip -force -batch /etc/minijuju/network

[Install]
WantedBy=sysinit.target
"""
_READY_UNIT = """\
[Unit]
Description=Tell the host that this machine is up
DefaultDependencies=no
After=sysinit.target basic.target minijuju-network.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/usr/bin/touch /run/minijuju-ready

[Install]
WantedBy=basic.target
"""


def build(recipe: image_recipe.Recipe, target: pathlib.Path, progress: Progress) -> None:
    """Build an image. If a step fails, no partial image is left.

    Args:
        recipe: the contents of the image.
        target: the directory that will contain the image's root.
        progress: called with each progress message.

    Raises:
        system.Error: a step failed. The message names the log file.
    """
    part = target.with_suffix(".part")
    log = target.with_suffix(".log")
    shutil.rmtree(part, ignore_errors=True)
    part.mkdir(parents=True)
    log.unlink(missing_ok=True)
    builder = _Builder(recipe, part / "root", log, progress)
    begun = time.monotonic()
    # The caller's umask may be strict, but all users in a machine must be able to read /etc.
    before = os.umask(0o022)
    try:
        progress(
            f"Building the machine image ({recipe.distribution} {recipe.suite}; first run only)"
        )
        builder.bootstrap()
        if recipe.repository:
            progress(
                f"Downloading packages for the image's repository: {' '.join(recipe.repository)}"
            )
        builder.fill_repository()
        builder.configure()
        (part / "recipe.json").write_text(json.dumps(dataclasses.asdict(recipe), indent=2) + "\n")
        part.rename(target)
    except (system.CommandError, subprocess.SubprocessError, OSError) as error:
        raise system.Error(
            f"The machine image could not be built (log: {log}): {error}"
        ) from error
    finally:
        os.umask(before)
        shutil.rmtree(part, ignore_errors=True)
    progress(f"Built the machine image in {time.monotonic() - begun:.0f} s")


@contextlib.contextmanager
def _report_phases(log: pathlib.Path, progress: Progress) -> Generator[None]:
    """Watch mmdebstrap's log, and report each new phase through `progress`."""
    ended = threading.Event()

    def watch() -> None:
        reported = ""
        while not ended.wait(1):
            text = log.read_text(errors="replace") if log.exists() else ""
            phase = next((words for mark, words in _PHASES if mark in text), reported)
            if phase != reported:
                progress(f"  ... {phase}")
                reported = phase

    watcher = threading.Thread(target=watch, name="narrate", daemon=True)
    watcher.start()
    try:
        yield
    finally:
        ended.set()
        watcher.join()


class _Builder:
    """The steps that turn an empty directory into an image."""

    def __init__(
        self,
        recipe: image_recipe.Recipe,
        root: pathlib.Path,
        log: pathlib.Path,
        progress: Progress,
    ):
        self._recipe = recipe
        self._progress = progress
        self._root = root
        self._log = log

    def bootstrap(self) -> None:
        """Install the distribution's base system, our base packages and the project's packages."""
        recipe = self._recipe
        system.write(self._root, "etc/dpkg/dpkg.cfg.d/minijuju", _DPKG_CONFIGURATION)
        package_sources.copy_settings(self._root)  # mmdebstrap's apt reads them from there.
        command = [
            "mmdebstrap",
            "--verbose",
            "--mode=root",
            "--variant=minbase",
            f"--architectures={recipe.architecture}",
            f"--keyring=/usr/share/keyrings/{recipe.distribution}-archive-keyring.gpg",
            f"--include={','.join([*_BASE_PACKAGES, *recipe.packages])}",
            "--skip=check/empty",
            "--skip=cleanup/apt",  # `fill_repository` needs apt's indexes.
            recipe.suite,
            str(self._root),
            *package_sources.list_lines(recipe),
        ]
        # The namespaces take mmdebstrap's mounts and processes with them, however it ends.
        with _report_phases(self._log, self._progress):
            system.run(*build_root.isolate(), *command, timeout=1800, log=self._log)

    def fill_repository(self) -> None:
        """Fill the image's local apt repository with the packages that the recipe lists for it.

        Their dependencies are downloaded too, unless they are already installed in the image.
        """
        folder = self._root / REPOSITORY.lstrip("/")
        (folder / "partial").mkdir(parents=True)
        option = f"Dir::Cache::archives={REPOSITORY}"
        for package in self._recipe.repository:
            # Download each package separately, because some of them may conflict.
            self._in_image("apt-get", "install", "-yq", "--download-only", "-o", option, package)
        shutil.rmtree(folder / "partial")
        (folder / "lock").unlink(missing_ok=True)
        for package in folder.glob("*.deb"):
            _decompress_package(package)
        scan = ("dpkg-scanpackages", "--multiversion", ".", "/dev/null")
        index = system.run(*scan, timeout=300, cwd=folder)
        (folder / "Packages").write_text(index)
        _write_release(folder, index.encode())

    def configure(self) -> None:
        """Remove the image's external sources, make it look like Ubuntu, and speed up its boot."""
        package_sources.disconnect(self._root)
        system.write(
            self._root, "etc/apt/sources.list", f"deb [trusted=yes] file:{REPOSITORY} ./\n"
        )
        self._in_image("apt-get", "update", "-q")
        self._in_image("useradd", "-m", "-u", "1000", "-U", "-s", "/bin/bash", "-G", "adm,sudo",
                       "ubuntu")  # fmt: skip
        system.write(
            self._root, "etc/sudoers.d/90-ubuntu", "ubuntu ALL=(ALL) NOPASSWD:ALL\n", 0o440
        )
        system.write(self._root, "etc/default/locale", "LANG=C.UTF-8\n")
        system.write(self._root, "etc/hostname", "minijuju\n")
        (self._root / "etc/machine-id").write_text("")
        (self._root / "etc/resolv.conf").unlink(missing_ok=True)
        system.write(
            self._root, "etc/resolv.conf", "# No name server: machines have no external network.\n"
        )
        if self._recipe.distribution == "debian":
            for name in ("os-release", "lsb-release"):
                (self._root / "etc" / name).unlink(missing_ok=True)
            system.write(self._root, "etc/os-release", _UBUNTU_OS_RELEASE)
            system.write(self._root, "etc/lsb-release", _UBUNTU_LSB_RELEASE)
        self._configure_systemd()

    def _configure_systemd(self) -> None:
        units = "etc/systemd/system"
        for unit in _MASKED_UNITS:
            link = self._root / units / unit
            link.unlink(missing_ok=True)
            link.symlink_to("/dev/null")
        system.write(self._root, f"{units}/minijuju-network.service", _NETWORK_UNIT)
        system.write(self._root, f"{units}/minijuju-ready.service", _READY_UNIT)
        for unit, target in (("network", "sysinit"), ("ready", "basic")):
            wants = self._root / units / f"{target}.target.wants"
            wants.mkdir(exist_ok=True)
            link = wants / f"minijuju-{unit}.service"
            link.symlink_to(f"/etc/systemd/system/minijuju-{unit}.service")
        default = self._root / units / "default.target"
        default.unlink(missing_ok=True)
        default.symlink_to("/usr/lib/systemd/system/multi-user.target")
        system.write(
            self._root,
            "etc/systemd/journald.conf.d/minijuju.conf",
            "[Journal]\nStorage=persistent\nSystemMaxUse=64M\nSplitMode=none\nAudit=no\n",
        )
        for folder in ("etc", "var"):
            # systemd runs slow update services at boot unless this file is newer than /usr.
            (self._root / folder / ".updated").touch()

    def _in_image(self, *argv: str) -> None:
        env = {"DEBIAN_FRONTEND": "noninteractive"}
        system.run(*build_root.chroot(self._root), *argv, timeout=1200, env=env, log=self._log)


def _decompress_package(package: pathlib.Path) -> None:
    """Rewrite a Debian package without compression, so that machines unpack it faster.

    A package is an `ar` archive with three members. See deb(5).
    """
    parts = {"debian-binary": b"2.0\n"}
    for name, option in (("control.tar", "--ctrl-tarfile"), ("data.tar", "--fsys-tarfile")):
        command = ["dpkg-deb", option, str(package)]
        parts[name] = subprocess.run(command, capture_output=True, check=True, timeout=300).stdout
    part = package.with_suffix(".part")
    with part.open("wb") as file:
        file.write(b"!<arch>\n")
        for name, data in parts.items():
            file.write(f"{name:16}{0:<12}{0:<6}{0:<6}{100644:<8}{len(data):<10}`\n".encode())
            file.write(data + b"\n" * (len(data) % 2))
    part.replace(package)


def _write_release(folder: pathlib.Path, index: bytes) -> None:
    stamp = time.strftime("%a, %d %b %Y %H:%M:%S UTC", time.gmtime())
    digest = hashlib.sha256(index).hexdigest()
    (folder / "Release").write_text(
        f"Origin: minijuju\nLabel: minijuju\nSuite: local\nDate: {stamp}\n"
        f"SHA256:\n {digest} {len(index)} Packages\n"
    )
