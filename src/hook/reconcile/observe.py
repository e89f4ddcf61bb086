"""Builds the planner's view from Juju, etcd and this unit's disk, and publishes its state."""

from __future__ import annotations

import logging
import os
import pathlib
import secrets
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from cluster import plan
from cluster.analysis import join_limits, queries, unit_report, wording
from cluster.model import generation, versions
from cluster.model.unit_record import Fault
from cluster.model.view import Disk, Etcd, Member, Service, View
from cluster.rules import alarms, bootstrap
from etcd.admin import peer_links, peer_port
from etcd.client import metrics
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.faults import fault_reports
from etcd.server import exit_reason, hold, service
from hook.backups import fencing
from hook.certificates import clock_skew, trust_state
from hook.context import client_endpoints, configurator, local_state, repair_log, stamp_copy
from hook.lifecycle.installed_releases import observe_releases
from hook.reconcile import load_balancer, packet_loss, reboot, served_data
from machine import state_file, untrusted
from machine.state_file import StateFile
from machine.waiting import wait_until
from tls import pem_files

if TYPE_CHECKING:
    import contextlib
    from collections.abc import Callable

    from cluster.model.role_record import RoleRecord
    from cluster.model.unit_record import Failure
    from cluster.model.view import Releases
    from etcd.client import responses
    from etcd.server.exit_reason import ExitReason
    from hook.backups.manager import Backups
    from hook.context.unit import Node, PreparedNode

log = logging.getLogger(__name__)

FINISHED_FILE = StateFile(
    state_file.DATA_DIR / "current/finished",
    state_file.text(int, "{}\n".format),
    default=0,
)
DIAL_WAIT = 10.0  # seconds for etcd to connect to its peers after a restart
_UNKNOWN_TRANSFERS = "unknown"  # matches no unit's record, so the member cannot outvote another


class Observer:
    """Observes one unit and its cluster.

    `backups` is consulted only if the plan depends on the remote. `credentials_problem` is why
    the credentials for a takeover cannot be used, or "".
    """

    def __init__(self, node: PreparedNode, backups: Backups, credentials_problem: str = ""):
        self._credentials_problem = credentials_problem
        self._node = node
        self._backups = backups
        self._order_problem = ""

    def build_view(self, *, leader: bool, recover: str | None = None) -> View:
        """Observe etcd and the disk, publish this unit's state, and return the planner's view.

        `recover` is the unit whose disk the operator has chosen to recover from.
        """
        view = self._observe(leader, recover)
        if plan.depends_on_order(view):
            label, problem = self._find_order(view.role_record)
            if label:
                self._node.state.update_cluster(replaced_by=label)
                return self._observe(leader, recover)
            view = structs.replace(view, now=time.time(), order_problem=problem)
        survivor = bootstrap.revision_to_beat(view)
        if survivor is None and not bootstrap.depends_on_backups(view):
            return view
        newest, blocker = self._find_recovery_source(survivor)
        if newest and view.order_problem and survivor is None:
            command = wording.action_command(view, "restore time=latest dry-run=true")
            newest = None
            blocker = f"{view.order_problem}. If there is none, run {command}"
        return structs.replace(
            view, now=time.time(), newest_backup=newest, bootstrap_blocker=blocker
        )

    def _observe(self, leader: bool, recover: str | None) -> View:
        """Return the view without the facts that only the remote has."""
        node = self._node
        stamp_copy.save(node)
        client_endpoints.record_http_urls(node)
        etcd = observe_etcd(node, ready=node.ready, moving=node.move_to is not None)
        # Read Juju's units after etcd's members. In the opposite order, a member that has just
        # joined could be mistaken for a member whose unit was removed.
        node.peers.refresh_units()
        etcd = packet_loss.add_findings(node, etcd)
        etcd = clock_skew.add_findings(node.certificates, etcd)
        failure = _diagnose_failure(node, etcd) if etcd.service is Service.FAILED else None
        if failure is not None and not failure.blames_data:
            # A start corrects the files' owner. It is then no retry, which would end the hook and
            # leave the failure in the status.
            state = Service.STOPPED if node.root.needs_chown() else etcd.service
            etcd = structs.replace(etcd, service=state, failure=failure.message)
        disk = _observe_disk(node, etcd, failure)
        releases = observe_releases(node)
        report = self._report_takeover(etcd, disk, releases)
        served_data.update_report(node)
        _publish_unit_state(node, etcd, disk, releases, report)

        units = node.peers.units()
        started = leader and _initial_members_started(node, disk)
        old_members = _old_members_still_serving(node, etcd, disk, started) if leader else ()
        return View(
            me=node.unit,
            leader=leader,
            now=time.time(),
            ready=node.ready,
            dying=node.peers.dying,
            planned=node.peers.planned(),
            units=units,
            generation=node.peers.generation(),
            proposal=node.peers.proposal(),
            disk=disk,
            etcd=add_transfers(node.client, alarms.mark_diverged(etcd, units), disk),
            fresh_token=secrets.token_hex(16),
            timers=tuple(node.local_state.read_timers().items()),
            recover=recover,
            policy=node.settings.policy,
            restart_lock=node.peers.restart_lock(),
            old_members_serving=old_members,
            published_no_quorum=node.state.me_at_start.cluster.no_quorum,
            upgrade=node.peers.upgrade(),
            releases=releases,
            rotations=node.peers.rotations(),
            expiring_cas=trust_state.expiring_domains(node.certificates) if leader else (),
            overlap=node.peers.overlap(node.settings.authority_overlap),
            initial_members_started=started,
            balanced=load_balancer.is_balanced(node),
            repairs=repair_log.update(node),
            role_record=node.peers.role_record(),
            reboot_request=node.peers.reboot_request(),
        )

    # Everyday hooks need none of the following subjects, so each imports its own code.

    def _find_order(self, record: RoleRecord) -> tuple[str, str]:
        """Return `orders.find`. A remote that has failed is not tried again in this hook."""
        from hook.standby import orders

        if self._order_problem:
            return "", self._order_problem
        label, self._order_problem = orders.find(self._backups, record)
        return label, self._order_problem

    def _find_recovery_source(
        self, survivor: int | None
    ) -> tuple[generation.RemoteBackup | None, str]:
        """Ask the remote. `survivor` is the revision of the newest disk, if any has survived."""
        from hook.backups.sources import RestoreSources

        sources = RestoreSources(self._backups)
        if survivor is None:
            return sources.find_recovery_source()
        return sources.find_newer_source(survivor)

    def _report_takeover(self, etcd: Etcd, disk: Disk, releases: Releases) -> Failure | None:
        node = self._node
        record = node.peers.generation()
        if not node.settings.take_over and not (record and record.takeover):
            return None
        from hook.reconcile import takeover

        return takeover.build_report(node, etcd, disk, releases, self._credentials_problem)


def _initial_members_started(node: Node, disk: Disk) -> bool:
    """Return whether all initial members of a restored cluster have reached a quorum.

    No member is contacted until this unit has started its own restored data.
    """
    record = node.peers.generation()
    return record is not None and record.token not in disk.prepared and fencing.all_started(node)


def _old_members_still_serving(
    node: Node, etcd: Etcd, disk: Disk, started: bool
) -> tuple[str, ...]:
    """Return the members of an earlier generation that are still serving.

    This is checked only while a restore or a recovery is unconfirmed.
    """
    record = node.peers.generation()
    if record is None or not record.blocks_clients:
        return ()
    # A recovery is also confirmed if the surviving unit publishes that it has quorum. That cannot
    # happen while this unit is itself the survivor and has not started the recovered data.
    by_report = record.source is generation.Source.SURVIVOR and record.token not in disk.prepared
    if etcd.members is None and not started and not by_report:
        return ()  # Without quorum, nothing can be confirmed anyway.

    return fencing.old_members_still_serving(node)


class Connection(msgspec.Struct, frozen=True):
    """The parts of a `Node` that reach etcd, stored so that `update-status` need not call Juju."""

    root: str
    local_url: str
    urls: tuple[str, ...]
    tls: tuple[str, ...]

    def endpoints(self) -> tuple[str, ...]:
        """Return the members' client URLs, this unit's first."""
        return self.urls

    def client(self) -> Client:
        """Return a client for those endpoints."""
        return Client(self.urls, pem_files.TLSFiles(*map(pathlib.Path, self.tls)))


def observe_etcd(node: Node | Connection, *, ready: bool = True, moving: bool = False) -> Etcd:
    """Return the state of the local etcd service and of the cluster.

    `ready` means that the packages and certificates are installed. `moving` means that the data
    has yet to move to attached storage, which needs a restart.
    """
    if not ready or not node.endpoints():
        return _service_view(moving, service.state())
    if hold.is_active():
        return structs.replace(_service_view(moving, service.state()), held=True)
    stall = fault_reports.current_stall()
    with node.client() as client:
        local = _local_status(client, node.local_url)
        if stall is not Fault.NONE:
            client.avoid(node.local_url)
        # If etcd responds, it is running, so skip the call to systemd.
        seen = _service_view(moving, Service.RUNNING if local else service.state())
        seen = structs.replace(seen, local_id=local.member_id if local else None)
        try:
            membership = client.observe(local)
            leader = membership.leader or client.leader()
            alarms = client.alarms() if membership.alarms is None else membership.alarms
        except errors.EtcdError as error:
            log.debug("The cluster is not responding: %s", error)
            return structs.replace(
                seen,
                clock_skewed=_clock_skewed(node, error),
                fault=stall,
                other_cluster=min(client.transport.rejected, default=""),
            )
        links = peer_links.find_unverified(client, membership.members)
    corrupt = {alarm.member_id for alarm in alarms if alarm.kind == "CORRUPT"}
    return structs.replace(
        seen,
        members=tuple(_complete_member(m, m.id in corrupt) for m in membership.members),
        cluster_id=membership.cluster_id,
        leader=leader,
        alarms=tuple(alarms),
        installed=_installed_version(local, seen.stale),
        fault=_local_fault(membership, seen.local_id, stall),
        unverified_links=links,
        disputed=membership.disputed,
    )


def _complete_member(member: Member, corrupt: bool) -> Member:
    """Return the member with its alarm and, if it reported no status, the state of its port."""
    if member.peer_urls and not (member.healthy or member.raft_index or member.learner):
        member = structs.replace(member, peer_port=peer_port.probe(member.peer_urls[0]))
    return structs.replace(member, corrupt=corrupt)


def _local_fault(membership: responses.Membership, local_id: int | None, stall: Fault) -> Fault:
    """Return the fault that the keeper service reports for this unit's member.

    A reported stall is ignored if `membership` shows that the member is healthy again.
    """
    own = membership.by_id(local_id) if local_id is not None else None
    if stall is not Fault.NONE and (own is None or not own.healthy):
        return stall
    report = fault_reports.DATA.read()
    return report.fault if report.member_id == local_id else Fault.NONE


def _installed_version(local: responses.EndpointStatus | None, stale: bool) -> str:
    """Return the version of the installed etcd.

    Unless a restart is due (`stale`), this is the version that the running etcd reports.
    """
    if not stale:
        return local.version if local else ""
    try:
        return versions.dotted(service.version())
    except errors.ToolError:
        return ""


def _clock_skewed(node: Node | Connection, error: errors.EtcdError) -> bool:
    """Return whether the members are unreachable because this machine's clock is wrong."""
    if not isinstance(error, errors.UnreachableError):
        return False

    return clock_skew.is_skewed([url for url in node.endpoints() if url != node.local_url])


def _service_view(moving: bool, state: Service) -> Etcd:
    """Return what is known about the local etcd without contacting it."""
    running = state is Service.RUNNING
    stale = running and (moving or service.needs_restart())
    return Etcd(service=state, stale=stale)


def _local_status(client: Client, local_url: str) -> responses.EndpointStatus | None:
    """Return the local etcd's status, or None if it is unreachable or in another cluster."""
    if local_url not in client.endpoints:
        return None
    try:
        return client.status(local_url, timeout=3)
    except errors.EtcdError as error:
        log.debug("The local etcd is not responding: %s", error)
        return None


def _diagnose_failure(node: Node, etcd: Etcd) -> ExitReason | None:
    """Return why etcd exited.

    The data is reported as damaged only if the member list or a check of the disk confirms it.
    """
    if inspection.has_damaged_ids(node.root.etcd_dir):  # `check-data.sh` may have refused it.
        return exit_reason.DAMAGED_WAL
    failure = exit_reason.read_last_failure()
    if failure is None or not failure.blames_data:
        return failure
    from etcd.offline import integrity  # Only damaged data needs these checks.

    listed = None if etcd.members is None else [member.id for member in etcd.members]
    key = f"{failure} {listed} {integrity.data_fingerprint(node.root.etcd_dir)}"
    found = node.local_state.cached_data_check(key)
    if found is None:
        try:
            found = integrity.confirm_failure(failure, node.root.etcd_dir, listed)
        except errors.ToolError as error:  # Not cached, so the next hook checks again.
            return integrity.as_unconfirmed(failure, str(error))
        node.local_state.cache_data_check(key, found)
    return failure if found else integrity.as_unconfirmed(failure)


def _observe_disk(node: Node, etcd: Etcd, failure: ExitReason | None) -> Disk:
    broken = failure.message if failure is not None and failure.blames_data else ""
    disk = node.root.inspect_disk(broken, facts=etcd.members is None)
    differs = failure.differing_members if failure is not None else 0
    wal_damaged = failure is not None and failure.wal_damaged
    finished = FINISHED_FILE.inside(node.root.current).read()
    if disk.token and node.peers.generation() is None:
        disk = structs.replace(disk, stored=inspection.read_members(node.root.etcd_dir))
    return structs.replace(disk, differs=differs, finished=finished, wal_damaged=wal_damaged)


def _publish_unit_state(
    node: PreparedNode, etcd: Etcd, disk: Disk, releases: Releases, takeover: Failure | None = None
) -> None:
    """Publish what was just observed to the unit databag. `unit_report` decides the content."""
    committed = node.peers.generation()
    voters = unit_report.observed_voters(
        etcd, committed, node.peers.units(), node.local_state.known_voters()
    )
    node.local_state.save_known_voters(voters)
    if join_limits.has_joined(etcd):
        node.local_state.clear_joins()
    if node.ready:
        node.state.update_me(
            peer_url=node.peer_url, client_url=node.client_url, http_port=node.http_port
        )
    rotations = node.peers.rotations()
    zone = untrusted.printable(os.environ.get("JUJU_AVAILABILITY_ZONE", ""), 100)
    presented = trust_state.signing_cas(node.certificates, rotations)
    node.state.update_me(
        zone=zone or node.state.me.zone,
        boot=reboot.observe_boot(node),
        tls=structs.replace(node.state.me.tls, presented_cas=presented),
    )
    node.state.update_progress(joins=node.local_state.count_joins())
    node.state.update_config(options=_running_options(node, etcd))
    node.state.update_cluster(takeover=takeover)
    node.state.update_etcd(
        cut_off=_is_cut_off(node, etcd), hung_restarts=local_state.count_hung_restarts()
    )
    node.state.me = unit_report.describe_unit(
        node.state.me,
        etcd,
        disk,
        voters,
        committed=committed,
        proposal=node.peers.proposal(),
        releases=releases,
        trusted_cas=trust_state.trusted_cas(node.certificates, rotations),
        timed_out=packet_loss.has_waited_for_quorum(node),
    )
    node.peers.publish(node.state.me)
    client_endpoints.record_http_urls(node)  # This unit's own port may have changed.


def _running_options(node: Node, etcd: Etcd) -> str:
    """Return the fingerprint of the options that the running etcd was started with."""
    if (
        etcd.local_id is None
        or etcd.stale
        or configurator.FINGERPRINT_FILE.read() != node.settings.fingerprint
    ):
        return node.state.me.config.options
    return node.settings.fingerprint


def _restarted_under_lock(node: Node) -> bool:
    """Return whether this unit holds the restart lock and has restarted etcd under it.

    Peer connections are checked only after a restart. Before one, etcd can list a reachable peer
    as inactive, if that peer's address disappeared and came back.
    """
    turn = node.peers.restart_lock()
    return (
        turn.unit == node.unit
        and node.local_state.read_counters().get("restarted", 0) == turn.number
    )


def _is_cut_off(node: Node, etcd: Etcd) -> bool:
    """Return whether the local etcd, after its restart, cannot connect to a healthy member.

    The restart lock is held until it can. Health checks miss this fault, because a member looks
    healthy as long as the others connect to it. Members whose address has changed are ignored:
    they are unreachable until their own restart.
    """
    if not (node.state.me.etcd.cut_off or _restarted_under_lock(node)):
        return False
    if etcd.members is None or etcd.local_id is None:
        return node.state.me.etcd.cut_off
    units = {unit.member_id: unit for unit in node.peers.units()}
    moved = {m.id for m in etcd.members if m.id in units and queries.has_moved(m, units[m.id])}
    healthy = {m.id for m in etcd.members if m.healthy} - {etcd.local_id} - moved

    def is_connected() -> bool:
        return healthy <= peer_links.connected_peers(node.local_url, node.current_admin_tls())

    try:
        return not wait_until(is_connected, 0 if node.state.me.etcd.cut_off else DIAL_WAIT)
    except OSError as error:
        log.debug("Cannot determine which peers etcd is connected to: %s", error)
        return node.state.me.etcd.cut_off


def add_transfers(
    connect: Callable[[], contextlib.AbstractContextManager[Client]], etcd: Etcd, disk: Disk
) -> Etcd:
    """Return `etcd` with `Member.transfers` set, if some member's data is in question."""
    if etcd.members is None or not alarms.is_any_data_suspect(etcd.members, disk):
        return etcd
    with connect() as client:
        members = tuple(_with_transfers(client, member) for member in etcd.members)
    return structs.replace(etcd, members=members)


def _with_transfers(client: Client, member: Member) -> Member:
    if not member.raft_index or not member.client_urls:  # It did not respond.
        return member
    try:
        transfers = metrics.describe_transfers(client.metrics(member.client_urls[0]))
    except errors.EtcdError as error:
        log.warning("Cannot tell whether %s has copied the leader's data: %s", member.name, error)
        transfers = _UNKNOWN_TRANSFERS
    return structs.replace(member, transfers=transfers)
