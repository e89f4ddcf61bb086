"""Ends `update-status` early when nothing has changed since the last idle reconcile.

Juju sends an event for nearly every change that it knows about. So `update-status` only has to
check etcd, its configuration, the disk, the routes, the keeper, and that the relations still
exist. A full reconcile still runs every hour, and when a certificate is due for renewal.
"""

from __future__ import annotations

import pathlib
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from backup import keeper_files
from cluster.maintenance import messages as maintenance_messages
from etcd.admin import drain
from etcd.datadir.root import DataRoot
from etcd.release import install, staging
from hook.reconcile import observe
from keeper import disk_watch, reporting
from keeper.maintenance import store as maintenance_store
from machine import codec, files, state_file
from machine.state_file import StateFile
from relations import liveness
from relations.peer import network
from tls import renewal

if TYPE_CHECKING:
    from cluster.model.view import Disk, Etcd
    from hook.context.unit import Node, ObservedNode

MAX_AGE = 3600.0  # seconds between full reconciles


class _IdleState(msgspec.Struct, frozen=True):
    """The state at the end of a reconcile that left nothing to do.

    Attributes:
        at: when it was recorded, in seconds since the epoch.
        until: when the next full reconcile is due.
        message: the message of the active status, without its advisories.
        looks: the result of `_summarize`.
        relations: the IDs of this unit's relations to other applications.
        unmounted: `Node.unmounted_storage`, or "". Juju sends no event when it is mounted.
    """

    at: float
    until: float
    message: str
    place: observe.Connection
    looks: str
    unit: str = ""
    relations: tuple[int, ...] = ()
    unmounted: str = ""


_CODEC = codec.Codec(_IdleState, {"looks": codec.Form(any_text=True, max_length=1 << 20)})
FILE = StateFile(
    files.MEMORY / "idle.json",
    state_file.record(_CODEC),
    default=None,
    folder_mode=0o755,
)


def record_idle_state(node: ObservedNode, message: str, relations: tuple[int, ...] = ()) -> None:
    """Record an idle unit's observed state and status message, unless the disk is full."""
    if node.move_to is not None:
        return
    tls = node.current_admin_tls()
    place = observe.Connection(
        str(node.root.path),
        node.local_url,
        node.unit_endpoints(),
        (str(tls.ca), str(tls.cert), str(tls.key)),
    )
    now = time.time()
    due = renewal.next_due([facts for _, facts in node.certificate_facts()], now)
    until, unmounted = min(now + MAX_AGE, due), str(node.unmounted_storage or "")
    summary = _summarize(*node.seen)
    idle = _IdleState(now, until, message, place, summary, node.unit, relations, unmounted)
    try:
        FILE.write(idle)
    except OSError:
        invalidate()


def invalidate() -> None:
    """Make the next `update-status` run a full reconcile."""
    FILE.remove()
    reporting.REQUESTED.remove()


def reconcile_soon(node: Node) -> None:
    """Schedule a full reconcile, because Juju sends the leader no event for its own write."""
    invalidate()
    node.schedule_reconcile_exactly(0)


def status_if_unchanged() -> str:
    """Return the recorded status message, or "" if anything has changed since."""
    try:
        if reporting.REQUESTED.exists() or drain.has_requests():
            return ""
        # If one of these is missing or damaged, a full reconcile writes it.
        keeper_files.INPUTS.load()
        keeper_files.SECRETS.load()
        idle = FILE.load()
        report = maintenance_store.REPORT.read()
        repaired = any(at >= idle.at for at in (*report.recoveries, report.unarchived_at))
        if repaired or maintenance_messages.needs_operator(report):
            return ""
        place = idle.place
        now = time.time()
        trouble = reporting.backup_problem(now) or reporting.task_problem()
        packages_changed = staging.package_changed() or install.lacks_tools()
        if not idle.at <= now < idle.until or trouble or packages_changed:
            return ""
        if any(liveness.is_gone(each, idle.unit) for each in idle.relations):
            return ""
        if idle.unmounted and files.is_mount(pathlib.Path(idle.unmounted)):
            return ""
        root = DataRoot(pathlib.Path(place.root))
        if disk_watch.describe_owner(root.path):
            return ""
        etcd = observe.observe_etcd(place)
        disk = root.inspect_disk()
        return idle.message if _summarize(etcd, disk) == idle.looks else ""
    except (OSError, ValueError, errors.EtcdError):
        return ""


def _summarize(etcd: Etcd, disk: Disk) -> str:
    """Return a summary of the state of etcd and the disk, for detecting changes.

    Values that change whenever a client writes are left out. The source addresses of connections
    to the members are included, because the peer certificate must list them. A member whose own
    connections are rejected still looks healthy, as long as the others connect to it.
    """
    members = tuple(structs.replace(m, raft_index=0) for m in etcd.members or ())
    sources = network.source_addresses(url for member in members for url in member.peer_urls)
    steady = structs.replace(etcd, members=members), structs.replace(disk, finished=0)
    return repr((*steady, sources))
