"""Etcd on this machine: the distribution's package or a release, installed beside the hooks.

`python -m etcd.install [RELEASE]` is what `begin_install` runs as a service: a tarball of an etcd
release, else the distribution's package. Functions that change something answer whether they did.
"""

from __future__ import annotations

import contextlib
import pathlib
import sys
import time
from typing import TYPE_CHECKING

import errors
from etcd.release import staging
from etcd.server import config as etcd_config
from etcd.server import service
from machine import apt, files, libraries, processes, systemd, users

if TYPE_CHECKING:
    from collections.abc import Callable

INSTALL_UNIT = "etcd-install.service"
_PROBLEM = files.MEMORY / "install-problem"  # why etcd could not be installed
_BEGUN = pathlib.Path("/var/lib/etcd-charm/installing")  # it outlives a reboot
_INSTALL_WAIT = 900.0  # seconds that a hook waits for packages
_UPGRADE = 600  # seconds for which a new machine may upgrade itself
_AGAIN = 240.0  # seconds until what failed is tried again: less than Juju's tick
_TOOLS = ("rclone", "zstd")
_NO_HOME = pathlib.Path("/nonexistent")


def install(release: pathlib.Path | None, waits: int = apt.LOCKED) -> bool:
    """Install etcd and what backups need; when it cannot be, `install_problem` says why.

    Args:
        release: a tarball of an etcd release, instead of the distribution's package.
        waits: as for `apt.install`.
    """
    with contextlib.suppress(OSError):  # a full disk is reported by the steps below
        libraries.exclude_from_needrestart()  # first: apt runs needrestart
    try:
        users.ensure_user(processes.WORKER, _NO_HOME)
        install_etcd(release, waits)
        _packages(*_TOOLS, waits=waits)
    except errors.EtcdError as error:
        put_off(str(error))
        return False
    _PROBLEM.unlink(missing_ok=True)
    _BEGUN.unlink(missing_ok=True)
    return True


def put_off(why: str) -> None:
    """Note what keeps etcd from being installed: each tick tries it again, and so does a boot."""
    users.ensure_user(service.USER, service.DATA_ROOT)  # keys are made for it meanwhile
    owe_install()
    files.ensure_dir(_PROBLEM.parent)
    files.write(_PROBLEM, why)


def begin_install(release: pathlib.Path | None, charm_dir: pathlib.Path) -> None:
    """Install beside the hooks that follow: what they do without etcd need not wait for it.

    Args:
        release: as for `install`.
        charm_dir: where the charm is.
    """
    users.ensure_user(service.USER, service.DATA_ROOT)  # keys are made for it meanwhile
    owe_install()
    try:
        processes.checked(
            [
                "systemd-run",
                "--quiet",
                "--collect",
                f"--unit={INSTALL_UNIT}",
                "--description=Install etcd",
                *processes.charm_python(
                    charm_dir, "etcd.release.install", *([str(release)] if release else [])
                ),
            ]
        )
    except errors.ToolError:
        install(release)


def failed_lately() -> bool:
    """Whether an attempt has just failed: the charm is woken more often than one is made."""
    with contextlib.suppress(OSError):
        return 0 <= time.time() - _PROBLEM.stat().st_mtime < _AGAIN
    return False


def owe_install() -> None:
    """Note that etcd has yet to be installed: the unit could not have this machine before."""
    files.ensure_dir(_BEGUN.parent)
    files.write(_BEGUN, "")


def installing() -> bool:
    """Whether somebody installs beside this hook."""
    return _BEGUN.exists() and systemd.service_active(INSTALL_UNIT)


def await_packages() -> bool:
    """Wait until the packages are here, unpacked or not; False when they cannot be had."""
    _await_install(_fetched)
    return (_fetched() and installing()) or service.installed()


def await_install() -> None:
    """Wait until nobody installs any more, within bounds."""
    _await_install(lambda: False)


def _await_install(enough: Callable[[], bool]) -> None:
    until = time.monotonic() + _INSTALL_WAIT
    asked = 0.0
    while _BEGUN.exists() and not enough() and (now := time.monotonic()) < until:
        if now > asked + 1:  # systemd takes longer to answer
            asked = now
            if not systemd.service_active(INSTALL_UNIT):
                return
        time.sleep(0.02)


def _fetched() -> bool:
    with contextlib.suppress(OSError):
        return bool(_BEGUN.read_text())
    return False


def install_problem() -> str:
    """Why etcd could not be installed at the last attempt, "" when it was."""
    if _PROBLEM.exists():
        return _PROBLEM.read_text()
    if _BEGUN.exists():
        return "the installation of etcd was interrupted: it is tried again"
    return ""


def _packages(*names: str, waits: int = apt.LOCKED) -> bool:
    marks = f"test ! -e {_BEGUN} || echo fetched > {_BEGUN}"
    return apt.install(*names, fetched=marks, waits=waits)


def install_etcd(resource: pathlib.Path | None = None, waits: int = apt.LOCKED) -> None:
    """Have a release of etcd here, from the distribution or from the resource.

    Our systemd unit goes in first, so that no package can start etcd on a default configuration.
    Where there is data, what is new is staged beside what runs: `cluster.upgrading` says when it
    takes over.

    Args:
        resource: an upstream release tarball; None or an empty file for the distribution's.
        waits: as for `apt.install`.

    Raises:
        errors.InstallError: with the reason; what was installed before still is.
    """
    data_root = service.unit_root() or service.DATA_ROOT
    if in_use := _is_used(data_root):
        staging.keep_active()
    service.ensure_unit(data_root)
    if resource is not None and resource.is_file() and resource.stat().st_size > 0:
        release = staging.stage(resource)
    else:
        # Where apt was cut off, or somebody installed the server alone, nothing could be restored.
        if not all((staging.PACKAGED / name).exists() for name in ("etcd", "etcdctl")):
            # Together, but for what the archive lacks: backups alone wait for that.
            _packages(*_etcd_packages(), *filter(apt.known, _TOOLS), waits=waits)
        release = staging.stage_packaged()
    if not in_use or not staging.active():
        staging.switch(release)
    users.ensure_user(service.USER, data_root)
    service.ensure_unit(data_root)


def _is_used(data_root: pathlib.Path) -> bool:
    """Whether a data root is more than a place for data.

    One without its folders, where etcd was configured, is on a disk that is mounted later.

    Raises:
        errors.InstallError: that cannot be seen now: etcd's data may be in it.
    """
    try:
        beside = (files.listed(data_root / name, "") for name in ("prepared", "kept"))
        if etcd_config.CONFIG.exists() and not files.is_folder(data_root / "kept"):
            return True
        return files.is_folder(data_root / "current") or any(beside)
    except OSError as error:
        raise errors.InstallError(f"{data_root} cannot be read now: {error.strerror}") from error


def _etcd_packages() -> tuple[str, ...]:
    """What the distribution calls etcd: two packages, or one in older ones."""
    two = ("etcd-server", "etcd-client")
    if not all(apt.known(name) for name in two) and not apt.known("etcd"):
        apt.update()
    return two if all(apt.known(name) for name in two) else ("etcd",)


def main() -> int:
    """Install; 1 when it could not be done, which `install_problem` tells the hooks."""
    release = pathlib.Path(sys.argv[1]) if sys.argv[1:] else None
    if not install(release, _UPGRADE):
        print(install_problem())
        return 1
    print("etcd is installed")
    return 0


if __name__ == "__main__":
    sys.exit(main())
