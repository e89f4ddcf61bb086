"""The packages of a unit: installed beside its first hooks, again when that failed or is new."""

from __future__ import annotations

import contextlib
import logging
from typing import TYPE_CHECKING

import ops

import errors
from backup import keeper_files
from cluster.model import versions
from etcd.release import install, staging
from etcd.server import service
from hook.lifecycle import machine_owner, removal
from keeper import systemd_unit
from machine import apt, files, juju_exec, libraries, systemd

if TYPE_CHECKING:
    import pathlib


log = logging.getLogger(__name__)

_REPORTED_RELEASE = "reported-release"
"""Name of the file in `files.MEMORY` that holds the release last reported to Juju."""


def ensure(
    charm: ops.CharmBase,
    event: ops.EventBase,
    fresh: bool = False,
) -> None:
    """Install what this event asks for; what cannot be installed is said until it can.

    A machine of our own is used by nobody else while the packages go in beside the hooks. Where
    other units are, Juju lets one of them work at a time, and this one keeps to it.

    Args:
        charm: the charm.
        event: what has brought this hook.
        fresh: this unit has just got the machine, in a hook later than its first.
    """
    if isinstance(event, ops.InstallEvent):
        charm.unit.status = ops.MaintenanceStatus("Installing etcd")
        _install(charm, beside=_alone(charm))
        _install_services(charm)
        return
    if fresh:
        install.owe_install()
    install.await_install()
    wanted = isinstance(event, ops.UpgradeCharmEvent) or staging.packaged_moved()
    if wanted or _is_due():
        charm.unit.status = ops.MaintenanceStatus("Installing etcd")
        installed = _install(charm)
        if installed or isinstance(event, ops.UpgradeCharmEvent):
            _install_services(charm)  # of this revision, whatever became of etcd's release
    elif isinstance(event, ops.StartEvent):
        _watch(charm)  # systemd may not have answered the install hook
    with contextlib.suppress(errors.ToolError):  # it is yet to come: `problem` tells why
        version = versions.dotted(service.version())
        charm.unit.set_workload_version(version)
        log.info("etcd is installed, version %s", version)


def report_version(unit: ops.Unit) -> None:
    """Update the Version column of `juju status` if an upgrade or rollback changed the release."""
    release, record = staging.active(), files.MEMORY / _REPORTED_RELEASE
    if not release or files.holds(record, release, 0o644):
        return
    with contextlib.suppress(errors.ToolError, OSError):  # the next hook tries again
        unit.set_workload_version(versions.dotted(service.version()))
        files.write(record, release, 0o644)


def restart_outdated_keeper() -> None:
    """Restart the keeper if Python or a library that it runs was updated.

    Unlike etcd, the keeper has no part in quorum, so it does not wait for the restart lock.
    """
    if not keeper_files.CONFIG.exists():
        return
    outdated = libraries.outdated(systemd.service_pids(systemd_unit.UNIT), interpreter=True)
    if not outdated or apt.unpacks():
        return
    log.info("Restarting etcd-keeper because %s was updated", outdated[0])
    try:
        systemd.restart_service(systemd_unit.UNIT)
    except errors.ToolError as error:
        log.warning("Cannot restart etcd-keeper: %s. The charm will retry.", error)


def _install(charm: ops.CharmBase, *, beside: bool = False) -> bool:
    """Install the release that is attached, or the distribution's where there never was one."""
    try:
        release = resource(charm.model, "etcd")
    except errors.InstallError as error:
        install.put_off(f"{error}: it is tried again")
        return False
    if beside:
        install.begin_install(release, charm.charm_dir)
        return True
    return install.install(release)


def wanted(event: ops.EventBase) -> bool:
    """Whether this event is one to install at, or to look whether that went well."""
    if isinstance(event, ops.UpdateStatusEvent):
        return _is_due() or staging.packaged_moved()
    return isinstance(event, (ops.InstallEvent, ops.UpgradeCharmEvent, ops.StartEvent))


def _is_due() -> bool:
    """Whether what could not be installed is to be tried again."""
    return bool(problem()) and not install.failed_lately()


def problem() -> str:
    """Why etcd could not be installed, "" when it was, or somebody is still at it."""
    return "" if install.installing() else install.install_problem()


def resource(model: ops.Model, name: str) -> pathlib.Path | None:
    """An attached resource; an empty file means none, as charms have it.

    Raises:
        errors.InstallError: there is one, and Juju cannot bring it here now.
    """
    try:
        path = model.resources.fetch(name)
    except ops.ModelError as error:
        if "not found" in str(error):  # none was ever attached
            return None
        why = " ".join(str(error).split()).rpartition("could not download resource: ")[2]
        raise errors.InstallError(
            f"the {name} resource cannot be had from Juju ({why})"
        ) from error
    return path if path.stat().st_size else None


def remove(me: machine_owner.Owner) -> str:
    """Leave the machine in this unit's last hook; answers with what is left, one sentence."""
    told = f"{me.unit} is removed: {removal.leave(me)}"
    log.warning("%s", told)
    return told


def _install_services(charm: ops.CharmBase) -> None:
    _watch(charm)
    systemd_unit.install(charm.charm_dir)


def _watch(charm: ops.CharmBase) -> None:
    """Have systemd wake the charm, and clean up where the unit is removed and no hook comes."""
    juju_exec.ensure_wakes(charm.unit.name, charm.charm_dir)
    removal.ensure_services(charm.charm_dir.parent, charm.unit.name)


def _alone(charm: ops.CharmBase) -> bool:
    """Whether no other unit's agent is on this machine."""
    return len(list(charm.charm_dir.parent.parent.glob("unit-*"))) <= 1
