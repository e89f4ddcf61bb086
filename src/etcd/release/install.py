"""Install etcd from the distribution's package or from a release tarball.

`begin_install` runs this module as a transient systemd service, so that hooks need not wait for
apt. Its optional argument is the path of a tarball.
"""

from __future__ import annotations

import contextlib
import pathlib
import sys
import time
from collections.abc import Callable

import errors
from etcd.release import staging
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from machine import apt, disks, files, libraries, processes, state_file, systemd, users
from machine.state_file import StateFile

INSTALL_UNIT = "etcd-install.service"
_PROBLEM = StateFile(
    files.MEMORY / "install-problem",
    state_file.TEXT,
    default="",
    folder_mode=0o755,
)
_BEGUN = StateFile(
    state_file.CHARM_DIR / "installing",
    state_file.TEXT,
    default="",
    folder_mode=0o755,
)
_INSTALL_WAIT = 900.0  # seconds that a hook waits for the installation
_APT_LOCK_TIMEOUT = 600  # seconds; a new machine may be upgrading itself
_RETRY_SECONDS = 240.0  # seconds before a retry; less than the default update-status interval
_ETCD = ("etcd-server", "etcd-client")
_TOOLS = ("rclone", "zstd")
_NO_HOME = pathlib.Path("/nonexistent")


def install(release: pathlib.Path | None, waits: int = apt.LOCK_TIMEOUT) -> bool:
    """Install etcd and the backup tools; return whether that succeeded.

    After a failure, `install_problem` returns the reason.

    The arguments are as for `install_etcd`.
    """
    with contextlib.suppress(OSError):  # a full disk is reported by the steps below
        libraries.exclude_from_needrestart()  # do this first, because apt runs needrestart
    try:
        users.ensure_user(processes.WORKER, _NO_HOME)
        install_etcd(release, waits)
        _install_tools(waits)
    except (errors.EtcdError, OSError) as error:
        record_failure(disks.explain(error))
        return False
    _PROBLEM.remove()
    _BEGUN.remove()
    return True


def record_failure(why: str) -> None:
    """Record why etcd cannot be installed. The charm retries on `update-status` and at boot."""
    mark_pending()
    _PROBLEM.write(why)
    # Create the user anyway, because hooks write TLS keys that it must own.
    users.ensure_user(service.USER, service.DATA_ROOT)


def begin_install(release: pathlib.Path | None, charm_dir: pathlib.Path) -> None:
    """Start the installation in the background, or run it directly if `systemd-run` fails."""
    mark_pending()
    try:
        # Create the user now: hooks write TLS keys that it must own during the installation.
        users.ensure_user(service.USER, service.DATA_ROOT)
        processes.check_output(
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


def failed_recently() -> bool:
    """Return whether the last attempt failed too recently to retry in this hook."""
    with contextlib.suppress(OSError):
        return 0 <= time.time() - _PROBLEM.path.stat().st_mtime < _RETRY_SECONDS
    return False


def mark_pending() -> None:
    """Record that etcd still has to be installed on this machine."""
    _BEGUN.write("")


def is_installing() -> bool:
    """Return whether the background installation is running."""
    return _BEGUN.exists() and systemd.service_active(INSTALL_UNIT)


def await_packages() -> bool:
    """Wait until the packages are downloaded; return False if they could not be."""
    _await_install(_fetched)
    return (_fetched() and is_installing()) or service.installed()


def await_install() -> None:
    """Wait for the background installation to finish, for at most `_INSTALL_WAIT` seconds."""
    _await_install(lambda: False)


def _await_install(enough: Callable[[], bool]) -> None:
    until = time.monotonic() + _INSTALL_WAIT
    asked = 0.0
    while _BEGUN.exists() and not enough() and (now := time.monotonic()) < until:
        if now > asked + 1:  # asking systemd is slow, so do it only once a second
            asked = now
            if not systemd.service_active(INSTALL_UNIT):
                return
        time.sleep(0.02)


def _fetched() -> bool:
    return bool(_BEGUN.read())


def install_problem() -> str:
    """Return why the last installation attempt failed, or "" if it succeeded."""
    if _PROBLEM.exists():
        return _PROBLEM.load()
    if _BEGUN.exists():
        return "The installation of etcd was interrupted. The charm will retry"
    return ""


def lacks_tools() -> bool:
    """Return whether the package of a backup tool is missing. This is cheap unless one is."""
    return any(not processes.which(name) and not apt.is_installed(name) for name in _TOOLS)


def _install_tools(waits: int) -> None:
    """Install the tools. nftables is optional: a defragmentation says if it is missing."""
    try:
        _install_packages(*_TOOLS, hiding.PACKAGE, waits=waits)
    except errors.InstallError:
        _install_packages(*_TOOLS, waits=0)  # The first attempt has already waited for apt.


def _install_packages(*names: str, waits: int = apt.LOCK_TIMEOUT) -> bool:
    on_download = f"test ! -e {_BEGUN} || echo fetched > {_BEGUN}"
    return apt.install(*names, fetched=on_download, waits=waits)


def install_etcd(tarball: pathlib.Path | None = None, waits: int = apt.LOCK_TIMEOUT) -> None:
    """Install an etcd release from a tarball or from the distribution.

    The charm's systemd unit is written first, so that a package cannot start etcd with a default
    configuration. If the unit has data, the release is only staged, and the rolling upgrade
    activates it later.

    Args:
        tarball: the resource or a bundled release. None selects the distribution's package.
        waits: as for `apt.install`.

    Raises:
        errors.InstallError: the installation failed. The previous release is still installed.
    """
    data_root = service.configured_data_root() or service.DATA_ROOT
    if in_use := _may_hold_data(data_root):
        staging.preserve_active()
    service.ensure_unit(data_root)
    if tarball is not None:
        release = staging.stage(tarball)
    else:
        # A restore needs etcdctl, which is missing if apt was interrupted or installed only etcd.
        if not all((staging.PACKAGED / name).exists() for name in ("etcd", "etcdctl")):
            # Install the backup tools in the same apt run. Skip any that apt does not offer,
            # because etcd can run without them.
            _install_packages(*_ETCD, *filter(apt.is_available, _TOOLS), waits=waits)
        release = staging.stage_packaged()
    if not in_use or not staging.active():
        staging.switch(release)
    users.ensure_user(service.USER, data_root)
    service.ensure_unit(data_root)


def _may_hold_data(data_root: pathlib.Path) -> bool:
    """Return whether a data root holds etcd data, or may hold it.

    The result is also True if etcd was configured but the root's directories are missing. In that
    case the disk is not mounted yet, and it may hold data.

    Raises:
        errors.InstallError: the root cannot be read.
    """
    try:
        other_data = (files.list_directory(data_root / name, "") for name in ("prepared", "kept"))
        if etcd_config.CONFIG.exists() and not files.is_folder(data_root / "kept"):
            return True
        return files.is_folder(data_root / "current") or any(other_data)
    except OSError as error:
        raise errors.InstallError(f"Cannot read {data_root}: {error.strerror}") from error


def main() -> int:
    """Install etcd and return the exit code. Hooks read any error through `install_problem`."""
    installed = install(pathlib.Path(sys.argv[1]) if sys.argv[1:] else None, _APT_LOCK_TIMEOUT)
    print(install_problem() or "etcd is installed")
    return 0 if installed else 1


if __name__ == "__main__":
    sys.exit(main())
