"""A full reconcile, as a fixed sequence of phases.

A phase returns what it found, and later phases get that as arguments. A phase that learns
something about this unit returns a subclass of `Node` that holds it, so the type checker enforces
the order. `Node.state` holds only the three facts that a hook can change: the unit's own record,
the options in effect, and where the data is.

A hook can be killed at any point, and every phase can be repeated. Files and etcd change at once,
but Juju stores databags and secrets only when a hook succeeds. `run` first deletes the record that
lets `update-status` end early, so the hook after a killed one runs in full. Until then:

- etcd presents any new certificates, but trusts the old CAs. If it crashes, it starts with a
  configuration file that has passed its test.
- The planner's finished steps stay in effect. A record that a step wrote to the peer relation is
  lost, and no step has acted on it.
- Clients keep their previous endpoints and certificates. Users that were created in etcd stay.
- The keeper continues with the last settings that were written.

A request for a load balancer's drain is not repeated. If it is lost, the unit leaves without one.
"""

from __future__ import annotations

import contextlib
import logging
import os
from typing import TYPE_CHECKING, Protocol

import msgspec
import ops
from msgspec import structs

from backup import keeper_files
from backup.standby import status as standby_status
from cluster import pause
from cluster.model import advisory
from cluster.model.advisory import Advisory, Topic
from cluster.model.steps import Reboot
from cluster.plan import Plan, State
from cluster.status import messages
from etcd.release import install
from etcd.server import service
from hook import advisories, maintenance, unit_status
from hook.access import manager as access_manager
from hook.access import record as access_record
from hook.backups import fencing, remotes
from hook.backups import manager as backup_manager
from hook.backups.manager import BackupProblem, Backups
from hook.certificates import (
    ca_migration,
    cutoffs,
    db_clients,
    deadlines,
    old_ca,
    operator_clients,
)
from hook.certificates import manager as certificate_manager
from hook.certificates.manager import CertificateStatus, Keyring
from hook.context import config_rollout, creation_options
from hook.context import unit as unit_context
from hook.context.configurator import EtcdConfigurator
from hook.lifecycle import admin_command, installed_releases
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile import fast_path, join_progress, storage_move
from hook.reconcile.driver import Reconciler
from hook.reconcile.execute import Executor
from hook.reconcile.load_balancer import LoadBalancer
from hook.reconcile.observe import Observer
from hook.standby import unit as standby_unit
from hook.unit_status import UnitStatus
from machine import juju_exec
from relations import liveness

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import View
    from hook.context.unit import Node, ObservedNode, PreparedNode
    from relations import certificates, cos, db, etcd_client, haproxy

log = logging.getLogger(__name__)


class Charm(Protocol):
    """The parts of the charm that `run` uses: this unit, its relations and its backups."""

    certificates: certificates.Certificates
    db: db.Db
    etcd_clients: etcd_client.EtcdClients
    cos: cos.Cos
    haproxy: haproxy.Haproxy

    @property
    def unit(self) -> ops.Unit:
        """This unit."""
        ...

    @property
    def model(self) -> ops.Model:
        """The Juju model."""
        ...

    def build_backups(self, node: Node) -> Backups:
        """Return the application's backups."""
        ...


def run(charm: Charm, node: Node, recover: str | None = None) -> UnitStatus:
    """Run a full reconcile, and return the unit's status.

    `recover` is the unit whose disk the operator has chosen to recover from.
    """
    fast_path.invalidate()
    # A removal hook may fail on purpose, and then needs the requested hook to publish its writes.
    if node.event is not None and not node.in_removal_hook:
        juju_exec.clear_requests()
    if LoadBalancer(node, charm.haproxy).drain_for_removal():
        return UnitStatus("leaving", "maintenance", "Leaving the load balancer")
    certs = update_certificates(charm, node)
    node, storage_problem = configure_etcd(node, certs)
    if not service.pids():  # A member that starts now needs no restart for an earlier revocation.
        _update_cutoffs(charm, node, certs)
    voters = node.local_state.known_voters()
    node, plan = run_planner(charm, node, certs.keyring, recover)
    if plan.state is State.RECORD_OUTDATED:
        # Clients and the keeper must keep the members that run, which this record does not name.
        return UnitStatus(plan.state.value, plan.status, plan.message)
    if Reboot() in plan.steps and not service.pids():
        # The remaining phases would start the keeper again.
        return UnitStatus(State.DEGRADED.value, State.DEGRADED.status, "Rebooting the machine")
    steady = not plan.steps and node.local_state.known_voters() == voters
    clients = serve_clients(charm, node, certs, steady=steady)
    found = (*configure_tools(charm, node), storage_problem, clients.problem)
    problems = unit_status.list_problems(node, [each for each in found if each])
    if node.runs("describe_standby") and not problems:
        plan = describe_standby(node, plan)
    status = report_status(node, plan, certs.status, clients, problems)
    return describe_pause(node, plan, status) if node.runs("describe_pause") else status


def observe(charm: Charm, node: Node) -> tuple[PreparedNode, View, CertificateUpdate]:
    """Run the phases before the planner, and return what it would see. No step is executed."""
    fast_path.invalidate()
    certs = update_certificates(charm, node)
    node, _ = configure_etcd(node, certs)
    observer = Observer(node, charm.build_backups(node), certs.keyring.old_ca.problem)
    return node, observer.build_view(leader=node.peers.is_leader()), certs


class CertificateUpdate(msgspec.Struct, frozen=True):
    """The result of `update_certificates`.

    Attributes:
        unchanged: they were checked recently, and this event cannot have changed them or any of
            the addresses in them.
        pins_version: the version of the list of trusted client certificates that is on disk.
    """

    keyring: Keyring
    status: CertificateStatus
    unchanged: bool
    pins_version: int


def update_certificates(charm: Charm, node: Node) -> CertificateUpdate:
    """Write this unit's certificates, trusted CAs and CRL to disk. etcd is not restarted."""
    pins = access_record.read_record(node.peers).trust
    keyring = _build_keyring(charm, node, pins.bundle)
    unchanged = node.is_routine and keyring.is_fresh()
    status = keyring.update_crl() if unchanged else keyring.ensure()
    if status.recheck_in is not None:
        node.schedule_reconcile(status.recheck_in)
    return CertificateUpdate(keyring, status, unchanged, pins.version)


def configure_etcd(
    node: Node, certs: CertificateUpdate
) -> tuple[PreparedNode, BackupProblem | None]:
    """Test and write the configuration for etcd's next start. etcd is not restarted.

    Returns:
        The unit with its readiness, and any problem with its storage.
    """
    ready = certs.status.ready and install.await_packages()
    node = unit_context.with_readiness(node, ready=ready, reuse_addresses=certs.unchanged)
    options_only = node.event is None or not certs.status.ready or node.is_routine
    config_rollout.apply_options(node, options_only=options_only)
    creation_options.record(node.peers, node.settings.raw)
    if node.is_periodic:
        config_rollout.retry_rejected(node)
    if node.move_to is not None and (obstacle := storage_move.find_obstacle(node, node.move_to)):
        # Cancel the move. Otherwise etcd would be stopped again and again for a move that fails.
        return structs.replace(node, storage=None), BackupProblem(obstacle, reason="configuration")
    return node, None


def run_planner(
    charm: Charm, node: PreparedNode, keyring: Keyring, recover: str | None
) -> tuple[ObservedNode, Plan]:
    """Observe, plan and act. No other phase changes etcd's process, its data or its members.

    Returns:
        The unit with the last observation, and the last plan.
    """
    # The loop can take minutes, so first make automatic maintenance wait for any new operation.
    with contextlib.suppress(OSError):  # `configure_tools` tries again, and reports the error.
        maintenance.instruct_keeper(node)
    with node.peers.tracking_leadership():
        backups = charm.build_backups(node)
        executor = Executor(node, EtcdConfigurator(node), backups, keyring)
        observer = Observer(node, backups, keyring.old_ca.problem)
        reconciler = Reconciler(node, observer, executor, charm.unit)
        plan, view = reconciler.reconcile(recover)
    if recover is not None and node.peers.proposal() is not None:
        node.schedule_reconcile_exactly(0)
    etcd = view.etcd
    before = view.generation
    now = node.peers.generation()
    if before and now and before.token != now.token:  # This hook has replaced those members.
        etcd = structs.replace(etcd, members=None)
    return unit_context.with_observation(node, etcd, view.disk), plan


class Clients(msgspec.Struct, frozen=True):
    """The result of `serve_clients`.

    Attributes:
        problem: what the operator must fix.
        notice: what the charm is waiting for, or "".
        busy: the next `update-status` must run in full.
        expiries: the advisories on certificates and CAs that need the operator.
        relations: the IDs of the relations to other applications.
        endpoints: the names of the endpoints that have a relation.
    """

    problem: BackupProblem | None
    notice: str
    busy: bool
    expiries: tuple[Advisory, ...] = ()
    relations: tuple[int, ...] = ()
    endpoints: tuple[str, ...] = ()


def serve_clients(
    charm: Charm, node: ObservedNode, certs: CertificateUpdate, *, steady: bool
) -> Clients:
    """Update the load balancer, the client relations, the revocations and etcd's users.

    `steady` means that the planner has nothing left to do, and found the same voters as before.
    """
    balancer = LoadBalancer(node, charm.haproxy)
    leader = node.peers.is_leader()
    balancer.publish_address()
    address_changed = balancer.update(node.members)
    # Publish even in update-status if this unit's state has changed: Juju sends no event when etcd
    # becomes ready, or is promoted, between two hooks.
    idle = certs.unchanged and node.is_periodic and steady
    # Nor is there always an event when a relation ends; see `relations.liveness`.
    idle = idle and not (leader and db_clients.has_departed_clients(node, charm.db))
    changed = address_changed or not idle or node.state.me != node.state.me_at_start
    if changed:
        db_clients.publish_cross_model_addresses(node, _cross_model_addresses(charm))
        db_clients.publish(node, charm.db, leader=leader)
        ca_migration.report_published_cas(node, charm.db)
    leaving = leader and certificate_manager.revoke_departed_units(node)
    if leader:
        operator_clients.record_issued(node)
    access_record.report_loaded_version(node, certs.pins_version)
    access = access_manager.reconcile(node, charm.etcd_clients, db_related=charm.db.related)
    if leader:  # Juju sends it no event for its own revocations and requests for a restart.
        certs.keyring.update_crl()
    cutting = _update_cutoffs(charm, node, certs)
    notice = access.notice or balancer.notice
    # Juju does not repeat an action or a hook that the charm triggered. If this one is killed, the
    # next `update-status` must publish the changes.
    unsaved = changed and (node.event is None or node.is_periodic)
    expiries = deadlines.announce(node, charm.certificates, access_record.read_record(node.peers))
    busy = bool(leaving or access.notice or unsaved or cutting)
    live = liveness.live_ids(charm.model)
    relations = charm.model.relations.items()
    endpoints = tuple(name for name, found in relations if any(r.id in live for r in found))
    return Clients(access.problem, notice, busy, expiries, live, endpoints)


def configure_tools(charm: Charm, node: ObservedNode) -> list[BackupProblem]:
    """Configure the keeper, `etcd-admin` and `cos-agent`. Return the problems to report."""
    problems: list[BackupProblem] = []
    try:
        remotes.record_encryption(charm.model, node)
        backups = charm.build_backups(node)
        if problem := standby_unit.configure(charm.model, node, backups):
            problems.append(problem)
        if node.ready and (node.root.stamp() is not None or node.runs("follow_primary")):
            # An unreachable remote takes a minute to time out.
            with node.peers.tracking_leadership():
                fencing.write_fence_config(node)
                backup_manager.record_auth(node)
                problems += backups.configure_keeper()
            standby_unit.check_export(charm.model, node, backups)
        maintenance.instruct_keeper(node)
        admin_command.ensure(node.charm_dir, AdminConfig.from_node(node, node.members))
    except OSError as error:
        log.warning("Cannot update the configuration of etcd-keeper and etcd-admin: %s", error)
        problems.insert(0, BackupProblem.from_write_error(error))
    # Publishing before a cluster exists would raise alerts for units that only wait to start.
    if charm.cos.related and node.runs("publish_monitoring"):
        port = node.settings.metrics_port
        ca = operator_clients.server_ca(node)
        charm.cos.publish(port, ca, served=keeper_files.read_config() is not None)
    return problems


def report_status(
    node: ObservedNode,
    plan: Plan,
    certs: CertificateStatus,
    clients: Clients,
    problems: Sequence[BackupProblem],
) -> UnitStatus:
    """Choose the unit's status. If nothing is left to do, let `update-status` end early."""
    if any(each.transient for each in problems) and plan.status == "active":
        node.schedule_reconcile(unit_context.MAX_RECONCILE_DELAY)
    failure = ""
    if node.peers.is_leader():
        withdrawn = node.peers.state().get("withdrawn", "")
        failure = messages.describe_last_failure(plan.state, withdrawn, node.peers.generation())
    plan = structs.replace(plan, message=join_progress.add_to_message(node, plan.message))
    found = [
        *(Advisory(Topic.PROBLEM, each.message) for each in problems),
        *plan.advisories,
        *clients.expiries,
        Advisory(Topic.CLIENT_CHANGE, clients.notice),
        Advisory(Topic.CERTIFICATE_CHANGE, certs.message),
        Advisory(Topic.FAILED_RESTORE, failure, "Fix the cause before you try again"),
        *advisories.check_unit(node, clients.endpoints),
        *(advisories.check_healthy_unit(node) if plan.state is State.HEALTHY else ()),
    ]
    status = unit_status.choose_status(plan, certs, problems, node.unit)
    busy = certs.message or plan.steps or plan.timers or failure or clients.busy
    busy = busy or node.peers.rotations()  # No event announces a rotation's deadlines.
    if status.status == "active" and not busy and node.runs("record_idle"):
        installed_releases.clean_up(node)
        fast_path.record_idle_state(node, status.message, clients.relations)
    status = maintenance.amend_status(node, status)
    return structs.replace(status, advisories=advisory.rank(found))


def describe_standby(node: Node, plan: Plan) -> Plan:
    """Return the plan with the keeper's findings as the status of an installed standby."""
    if plan.state is not State.STANDBY:
        return plan
    found = standby_status.FILE.read()
    reason, message = standby_unit.describe(found)
    message += standby_unit.suggest_copy(node, found)
    return structs.replace(plan, state=State(reason), message=message)


def describe_pause(node: Node, plan: Plan, status: UnitStatus) -> UnitStatus:
    """Return the status with the pause, and with what the pause holds back."""
    withheld = (*plan.withheld, *maintenance.list_withheld(node.settings))
    message = pause.describe(node.application, withheld, status.message)
    return structs.replace(status, message=message)


def _update_cutoffs(charm: Charm, node: Node, certs: CertificateUpdate) -> bool:
    """Return whether a client that has lost access may still be connected to this member."""
    return certs.keyring.has_current_crl() and cutoffs.update(node, (charm.db, charm.etcd_clients))


def _build_keyring(charm: Charm, node: Node, pinned: bytes) -> Keyring:
    application, _, model_uuid = node.peers.identity
    return Keyring(
        node.certificates,
        node.peers,
        charm.certificates,
        node.unit,
        application,
        model_uuid,
        node.data_token,
        node.settings.trust_client_authority,
        (
            *node.settings.sans(node.unit, os.uname().nodename),
            *_cross_model_addresses(charm).values(),
            *LoadBalancer(node, charm.haproxy).sans(),
        ),
        node.settings.authority_overlap,
        charm.db.related or charm.etcd_clients.related or charm.cos.related,
        key_type=node.settings.certificate_key_type,
        pinned=pinned,
        old_ca=old_ca.read(charm.model, node),
        is_drill=node.mode.drill,
    )


def _cross_model_addresses(charm: Charm) -> dict[str, str]:
    """Return, by relation ID, the addresses at which clients in other models reach this unit."""
    return charm.db.cross_model_addresses() | charm.etcd_clients.cross_model_addresses()
