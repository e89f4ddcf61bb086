"""The sequence of one hook: certificates, options, the planner loop, relations, keeper, status."""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import os
from typing import TYPE_CHECKING, Protocol

import ops

import errors
from backup import keeper_files
from cluster import loop
from cluster.model import steps
from cluster.status import messages
from etcd.datadir.root import DataRoot
from etcd.release import install
from hook import maintenance, prepare_wait, unit_status
from hook.access import manager as access_manager
from hook.access import record as access_record
from hook.backups.manager import Backups, Problem
from hook.certificates import ca_migration, db_clients, operator_clients
from hook.certificates import manager as certificate_manager
from hook.certificates.manager import Keyring
from hook.context import config_rollout
from hook.context import unit as unit_context
from hook.context.configurator import EtcdConfigurator
from hook.lifecycle import admin_command, upgrade
from hook.lifecycle.admin_command import AdminConfig
from hook.reconcile import fast_path, join_progress
from hook.reconcile.driver import Reconciler
from hook.reconcile.execute import Executor
from hook.reconcile.load_balancer import LoadBalancer
from hook.reconcile.observe import Observer
from hook.unit_status import UnitStatus

if TYPE_CHECKING:
    from cluster.plan import Plan
    from hook.context.unit import Node
    from relations import certificates, cos, db, etcd_client, haproxy
    from relations.peer.relation import Peers

log = logging.getLogger(__name__)


class Charm(Protocol):
    """The parts of the charm that `run` uses."""

    @property
    def unit(self) -> ops.Unit:
        """This unit."""
        ...

    @property
    def app(self) -> ops.Application:
        """The application."""
        ...

    @property
    def model(self) -> ops.Model:
        """The model."""
        ...

    @property
    def peers(self) -> Peers:
        """The peer relation."""
        ...

    @property
    def certificates(self) -> certificates.Certificates:
        """The relation with an external CA."""
        ...

    @property
    def db(self) -> db.Db:
        """The relations with client applications."""
        ...

    @property
    def etcd_clients(self) -> etcd_client.EtcdClients:
        """The relations with applications that each get their own user."""
        ...

    @property
    def cos(self) -> cos.Cos:
        """The relations with observability agents."""
        ...

    @property
    def haproxy(self) -> haproxy.Haproxy:
        """The relation with a load balancer."""
        ...

    def build_backups(self, node: Node) -> Backups:
        """Return the application's backups."""
        ...


def run(
    charm: Charm,
    node: Node,
    recover: str | None = None,
    *,
    event: ops.EventBase | None = None,
) -> UnitStatus:
    """Run a full reconcile, and return the unit's status.

    Args:
        charm: the charm.
        node: this unit.
        recover: the unit whose disk the operator has chosen to recover from.
        event: the event of this hook, or None in an action.
    """
    fast_path.invalidate()
    prepare_wait.clear()
    balancer = LoadBalancer(node, charm.haproxy)
    if balancer.drain_for_removal(event):
        return UnitStatus("leaving", "maintenance", "Leaving the load balancer")
    pins = access_record.read_record(node.peers).trust
    state, keyring = node.state, _build_keyring(charm, node, balancer, pins.bundle)
    periodic, routine = isinstance(event, ops.UpdateStatusEvent), _is_routine(event)
    state.real_hook = event is not None and not periodic
    state.quiet = routine and keyring.is_fresh()
    balancer.publish_address()

    # Certificates and configuration.
    certs = keyring.update_crl() if state.quiet else keyring.ensure()
    if certs.recheck_in is not None:
        node.schedule_reconcile(certs.recheck_in)
    state.ready = certs.ready and install.await_packages()
    config_rollout.apply_options(node, options_only=event is None or not certs.ready or routine)
    if periodic:
        config_rollout.retry_rejected(node)
    _check_storage_size(node)

    # The planner loop. It can take minutes, so first notify the keeper of any new operation that
    # its automatic maintenance must wait for.
    with contextlib.suppress(OSError):  # `_configure_tools` tries again, and reports the error.
        maintenance.instruct_keeper(node)
    state.leads = leader = charm.peers.is_leader()
    # Observing members, disks and remotes can take a long time.
    with charm.peers.tracking_leadership():
        settings, backups = node.settings, charm.build_backups(node)
        executor = Executor(node, EtcdConfigurator(node), backups, keyring)
        reconciler = Reconciler(node, Observer(node, backups), executor, charm.unit)
        plan = reconciler.reconcile(leader=leader, recover=recover)
    if _restore_awaits_hook_end(node, plan):  # The next hook follows at once and does the rest.
        return unit_status.choose_status(plan, certs, None, node.settings.notice)
    if recover is not None and charm.peers.proposal() is not None:
        # The plan's status is from before the proposal, and would still ask for `recover`.
        node.schedule_reconcile_exactly(0)
        return UnitStatus("recovering", "maintenance", f"Preparing the recovery from {recover}")
    _allow_skipping_hooks(node, plan)
    if node.settings is not settings:  # A failed restart has reverted the options.
        backups = charm.build_backups(node)

    # Update the relations and the keeper. Publish even in update-status if this unit's state has
    # changed: Juju sends no event when etcd becomes ready, or is promoted, between two hooks.
    changed = not (state.quiet and periodic) or plan.steps or state.me != state.me_at_start
    changed = balancer.update() or changed
    if changed:
        db_clients.publish_cross_model_addresses(node, _cross_model_addresses(charm))
        db_clients.publish(node, charm.db, leader=leader)
        ca_migration.report_published_cas(node, charm.db)
    leaving = leader and certificate_manager.revoke_departed_units(node)
    if leader:
        operator_clients.record_issued(node)
        keyring.update_crl()  # Juju sends the leader no event for its own revocations.
    access_record.report_loaded_version(node, pins.version)
    access = access_manager.reconcile(node, charm.etcd_clients, db_related=charm.db.related)
    problem = _configure_tools(node, backups) or access.problem
    if changed:
        _publish_cos(charm, node)
    if problem and problem.transient and plan.status == "active":
        node.schedule_reconcile(unit_context.MAX_RECONCILE_DELAY)

    # The status.
    withdrawn = charm.peers.state().get("withdrawn", "") if leader else ""
    record = charm.peers.generation() if leader else None
    outcome = messages.describe_last_failure(plan.state, withdrawn, record)
    plan = dataclasses.replace(plan, message=join_progress.add_to_message(node, plan.message))
    notice = outcome or access.notice or balancer.notice or node.settings.notice
    status = unit_status.choose_status(plan, certs, problem, notice)
    busy = certs.message or plan.steps or plan.timers or outcome or leaving or access.notice
    busy = busy or charm.peers.rotations()  # No event announces a rotation's deadlines.
    if status.status == "active" and not busy:
        upgrade.clean_up(node)
        fast_path.record_idle_state(node, status.message)
    return maintenance.amend_status(node, status)


def _restore_awaits_hook_end(node: Node, plan: Plan) -> bool:
    """Return whether a restore can only continue once this hook has ended.

    This is the case if the plan commits a restore, or confirms a restore whose members are still
    blocking clients. The other units see either change only after this hook has ended.
    """
    if not loop.commits_restore(plan):
        return False
    record, seen = node.peers.generation(), node.state.seen
    return (record is not None and record.closed) or (seen is not None and seen[0].held)


def _allow_skipping_hooks(node: Node, plan: Plan) -> None:
    """Let the next hooks end early if this unit has prepared a restore and is only waiting."""
    proposal = node.peers.proposal()
    polls = [type(step) for step in plan.steps] == [steps.ScheduleReconcile]
    if polls and proposal is not None and node.state.me.prepared == proposal.token:
        prepare_wait.record(proposal.token)


def _build_keyring(charm: Charm, node: Node, balancer: LoadBalancer, pinned: bytes) -> Keyring:
    owner = (charm.unit.name, charm.app.name, charm.model.uuid, node.data_token)
    return Keyring(
        node.certificates,
        charm.peers,
        charm.certificates,
        *owner,
        node.settings.trust_client_authority,
        (
            *node.settings.sans(charm.unit.name, os.uname().nodename),
            *_cross_model_addresses(charm).values(),
            *balancer.sans(),
        ),
        node.settings.authority_overlap,
        charm.db.related or charm.etcd_clients.related or charm.cos.related,
        key_type=node.settings.certificate_key_type,
        pinned=pinned,
    )


def _cross_model_addresses(charm: Charm) -> dict[str, str]:
    """Return, by relation ID, the addresses at which clients in other models reach this unit."""
    return charm.db.cross_model_addresses() | charm.etcd_clients.cross_model_addresses()


def _check_storage_size(node: Node) -> None:
    """If the attached storage is too small for the data, cancel the move and report why.

    Otherwise etcd would be stopped again and again for a move that fails.
    """
    state = node.state
    if state.storage is None:
        return
    try:
        node.root.check_fits_in(DataRoot(state.storage))
    except errors.TargetError as error:
        problem = node.settings.problem or str(error)
        state.settings = dataclasses.replace(node.settings, problem=problem)
        state.storage = None


def _configure_tools(node: Node, backups: Backups) -> Problem | None:
    """Configure the keeper and `etcd-admin`. Return any problem for the operator to fix."""
    try:
        problem = None
        if node.state.ready and node.root.stamp() is not None:
            # An unreachable remote takes a minute to time out.
            with node.peers.tracking_leadership():
                problem = backups.configure_keeper()
        maintenance.instruct_keeper(node)
        admin_command.ensure(node.charm_dir, AdminConfig.from_node(node))
    except OSError as error:
        log.warning("Cannot update the configuration of etcd-keeper and etcd-admin: %s", error)
        return Problem.from_write_error(error)
    if node.settings.problem:
        return Problem(node.settings.problem, reason="configuration")
    return problem


def _publish_cos(charm: Charm, node: Node) -> None:
    """Publish to `cos-agent` once a cluster exists, with a scrape job once the keeper runs.

    Publishing earlier would raise alerts for units that are only waiting to bootstrap or join.
    """
    if charm.peers.generation() is not None:
        port, ca = node.settings.metrics_port, operator_clients.server_ca(node)
        charm.cos.publish(port, ca, served=keeper_files.CONFIG.exists())


def _is_routine(event: ops.EventBase | None) -> bool:
    """Return whether the event, by itself, cannot change certificates or configuration."""
    return isinstance(event, ops.UpdateStatusEvent) or (
        isinstance(event, ops.RelationEvent) and event.relation.name == "cluster"
    )
