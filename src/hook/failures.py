"""What a hook does when it cannot continue: block the unit, retry later, or fail."""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import Generator

import ops

import errors
from cluster.model.view import Service
from etcd.server import service
from hook import unit_status
from hook.context import unit as unit_context
from hook.context.settings import SettingsError
from hook.lifecycle import install, machine_owner
from hook.lifecycle.machine_owner import ForeignEtcdError
from hook.reconcile import fast_path
from hook.reconcile.driver import RemovalBlockedError
from hook.unit_status import UnitStatus
from machine import disks, files, juju_exec
from relations.peer import goal_state
from relations.peer.relation import Peers
from relations.peer.schema import PeerError

log = logging.getLogger(__name__)


def schedule_retry(
    charm: ops.CharmBase, peers: Peers, event: ops.EventBase, error: Exception
) -> None:
    """Schedule a retry after a transient error, because Juju sends no event when it clears.

    If this unit is being removed, also fail the hook so that Juju runs it again: the member
    has not left the cluster yet. The hook does not fail if the whole application is being
    removed, or if etcd is not running, because quorum then does not depend on this member. The
    old members of a takeover depend on it even when the whole application is being removed.

    Raises:
        RemovalBlockedError: the other members could lose quorum if this unit went now.
    """
    if isinstance(error, (SettingsError, ForeignEtcdError)):
        return
    with contextlib.suppress(errors.EtcdError):
        juju_exec.schedule_hook(unit_context.MAX_RECONCILE_DELAY, charm.unit.name)
    if isinstance(event, ops.UpdateStatusEvent):
        return
    try:
        record = peers.generation()
        others_stay = peers.planned() > 0 or bool(record and record.has_old_members)
        leaves = peers.dying and others_stay
        needed = leaves and service.state() is Service.RUNNING
    except (PeerError, errors.EtcdError):
        needed = goal_state.is_being_removed(charm.unit.name)
    if needed:
        charm.unit.status = ops.BlockedStatus(unit_status.from_error(error).printable)
        raise RemovalBlockedError(str(error)) from error


@contextlib.contextmanager
def explaining_disk_errors() -> Generator[None]:
    """Turn a full or failing disk into an error that blocks the unit without failing the hook."""
    try:
        yield
    except OSError as error:
        if error.errno not in disks.ERRNOS:
            raise
        message = f"Cannot continue: {disks.explain(error)}. The charm will retry"
        raise errors.DataError(message) from error


@contextlib.contextmanager
def ending_if_deleted() -> Generator[None]:
    """End a hook without a traceback if it fails because Juju has deleted its unit.

    No later hook will run. So a hook of the removal does their work: it saves the last writes, and
    cleans up the machine. After any other hook, the clean-up service of `hook.lifecycle.removal`
    acts once Juju has deleted the unit's directory too.
    """
    try:
        yield
    except Exception:
        unit = os.environ["JUJU_UNIT_NAME"]
        if not goal_state.is_deleted(unit):
            raise
        if not goal_state.is_being_removed(unit):
            raise SystemExit(f"Juju has deleted {unit} during this hook") from None
        log.info("Juju has deleted %s during its removal, so this is its last hook", unit)
        owner = machine_owner.FILE.read()
        if owner and (owner.model_uuid, owner.unit) == (os.environ["JUJU_MODEL_UUID"], unit):
            from hook.backups import last_writes  # Only a removal loads this.

            last_writes.save_before_removal(log.info, only_if_running=True)
            install.uninstall(owner)


def report_install_error(status: UnitStatus | None) -> UnitStatus | None:
    """Return the status of a failed installation, unless `status` matters more or none failed."""
    if problem := install.install_error():
        fast_path.invalidate()  # The next update-status must retry the installation.
        if status is None or status.status == "active" or not service.installed():
            return UnitStatus("packages", "blocked", problem)
    return status


def stop_for_detached_storage(unit: str, storage: str) -> None:
    """Stop etcd if Juju is detaching its storage from a unit that is not being removed.

    The next hook finds no data, and joins as a new member on the machine's own disk.

    Raises:
        errors.DataError: etcd was stopped. Its data remains on the storage.
    """
    if files.is_folder(service.DATA_ROOT / "current"):
        return  # The data has not moved to the storage yet.
    service.stop()
    raise errors.DataError(
        f"Stopped etcd because Juju is detaching its storage, {storage}. If the other "
        "members have quorum, this unit will rejoin as a new member. If they do not, "
        f"reattach the data with `juju attach-storage {unit} {storage}`"
    )
