"""Installs etcd and the charm's services, and retries an installation that failed.

etcd comes from the resource if one is attached, and otherwise from the cluster's *source*: the
default bundled release, or the distribution's package.
"""

from __future__ import annotations

import contextlib
import logging
import pathlib

import ops

import errors
from backup import keeper_files
from cluster.model import versions
from etcd.release import install, staging
from etcd.server import service
from hook.lifecycle import machine_owner, removal
from keeper import systemd_unit
from machine import apt, files, juju_exec, libraries, state_file, systemd
from machine.state_file import StateFile
from relations.peer import relation
from relations.peer.schema import PeerError

log = logging.getLogger(__name__)

_REPORTED_RELEASE = StateFile(
    files.MEMORY / "reported-release",
    state_file.TEXT,
    default="",
)
_SOURCE_FILE = StateFile(
    state_file.CHARM_DIR / "source",
    state_file.TEXT,
    default="",
)


def ensure(
    charm: ops.CharmBase, peers: relation.Peers, event: ops.EventBase, fresh: bool = False
) -> None:
    """Install the packages and services that this event requires, if any.

    If the installation fails, `install_error` returns the reason until the problem is fixed.

    If this unit has the machine to itself, the first installation runs in the background while
    hooks continue. On a shared machine it runs inside the hook, because Juju lets only one unit
    there work at a time.

    `fresh` means that this unit has become the owner of the machine's etcd after `install`.
    """
    last = _SOURCE_FILE.load() if _SOURCE_FILE.exists() else ""
    source = _choose_source(charm.config, peers) or last or relation.BUNDLED
    if isinstance(event, ops.InstallEvent):
        _install(charm, source, background=_is_only_unit(charm))
        _install_services(charm)
        return
    wanted = isinstance(event, ops.UpgradeCharmEvent) or last not in ("", source)
    if not (fresh or wanted or _is_check_due(event)):
        return
    if fresh:
        install.mark_pending()
    install.await_install()
    if wanted or staging.package_changed() or _retry_is_due():
        installed = _install(charm, source)
        if installed or isinstance(event, ops.UpgradeCharmEvent):
            _install_services(charm)  # Update the services even if installing etcd failed.
    elif isinstance(event, ops.StartEvent):
        # Install the watchers again, in case systemd was not responding in the `install` hook.
        _install_watchers(charm)
    with contextlib.suppress(errors.ToolError):  # etcd may be missing. `install_error` says why.
        version = versions.dotted(service.version())
        charm.unit.set_workload_version(version)
        log.info("etcd is installed, version %s", version)


def report_version(unit: ops.Unit) -> None:
    """Update the Version column of `juju status` if an upgrade or rollback changed the release."""
    release = staging.active()
    if not release or _REPORTED_RELEASE.contains(release):
        return
    with contextlib.suppress(errors.ToolError, OSError):  # the next hook tries again
        unit.set_workload_version(versions.dotted(service.version()))
        _REPORTED_RELEASE.write(release)


def restart_outdated_keeper() -> None:
    """Restart the keeper if Python or a library that it runs was updated.

    Unlike etcd, the keeper has no part in quorum, so it does not wait for the restart lock.
    """
    if not keeper_files.INPUTS.exists():
        return
    outdated = libraries.outdated(systemd.service_pids(systemd_unit.UNIT), interpreter=True)
    if not outdated or apt.dpkg_in_progress():
        return
    log.info("Restarting etcd-keeper because %s was updated", outdated[0])
    try:
        systemd.restart_service(systemd_unit.UNIT)
    except errors.ToolError as error:
        log.warning("Cannot restart etcd-keeper: %s. The charm will retry.", error)


def _choose_source(config: ops.ConfigData, peers: relation.Peers) -> str:
    """Return the source that the option or the cluster selects, or "" if neither can be read."""
    option = str(config.get("etcd-source", "")).strip().lower()
    if option not in ("", "auto"):
        return option if option in (relation.BUNDLED, relation.PACKAGE) else ""
    try:
        return peers.default_source()
    except PeerError:
        return ""


def _install(charm: ops.CharmBase, source: str, *, background: bool = False) -> bool:
    """Install the attached release, or else the release of `source`."""
    charm.unit.status = ops.MaintenanceStatus("Installing etcd")
    with contextlib.suppress(OSError):  # a full disk is reported by the installation
        _SOURCE_FILE.write(source)
    try:
        release = fetch_resource(charm.model, "etcd")
        if release is None and source == relation.BUNDLED:
            release = staging.bundled_tarball()
    except errors.InstallError as error:
        install.record_failure(f"{error}. The charm will retry")
        return False
    if background:
        install.begin_install(release, charm.charm_dir)
        return True
    return install.install(release)


def _is_check_due(event: ops.EventBase) -> bool:
    if isinstance(event, ops.UpdateStatusEvent):
        return _retry_is_due() or staging.package_changed()
    return isinstance(event, ops.StartEvent)


def _retry_is_due() -> bool:
    """Return whether it is time to retry a failed installation, or to replace a removed tool."""
    incomplete = install_error() or (install.lacks_tools() and not install.is_installing())
    return bool(incomplete) and not install.failed_recently()


def install_error() -> str:
    """Return why the installation failed, or "" if it succeeded or is still running."""
    return "" if install.is_installing() else install.install_problem()


def fetch_resource(model: ops.Model, name: str) -> pathlib.Path | None:
    """Return the path of an attached resource, or None. By convention, an empty file means none.

    Raises:
        errors.InstallError: the resource exists, but Juju cannot deliver it now.
    """
    try:
        path = model.resources.fetch(name)
    except ops.ModelError as error:
        if "not found" in str(error):  # none was ever attached
            return None
        why = " ".join(str(error).split()).rpartition("could not download resource: ")[2]
        raise errors.InstallError(
            f"the {name} resource cannot be downloaded from Juju ({why})"
        ) from error
    return path if path.stat().st_size else None


def uninstall(me: machine_owner.MachineOwner) -> str:
    """Clean up the machine in the unit's last hook. Return a message that says what remains."""
    message = f"Removed {me.unit}: {removal.clean_up_machine(me)}"
    log.warning("%s", message)
    return message


def _install_services(charm: ops.CharmBase) -> None:
    _install_watchers(charm)
    systemd_unit.install(charm.charm_dir)


def _install_watchers(charm: ops.CharmBase) -> None:
    """Install the systemd units that trigger hooks, and that clean up after a removal."""
    juju_exec.ensure_trigger_units(charm.unit.name, charm.charm_dir)
    removal.ensure_services(charm.charm_dir.parent, charm.unit.name)


def _is_only_unit(charm: ops.CharmBase) -> bool:
    """Return whether this is the only Juju unit on the machine."""
    return len(list(charm.charm_dir.parent.parent.glob("unit-*"))) <= 1
