"""The course of a hook: certificates, options, the loop, clients, the keeper, the status."""

from __future__ import annotations

import logging
import os
from typing import Protocol

import ops

from backup import keeper_files
from cluster.status import messages
from etcd.release import install
from hook import unit_status
from hook.backups.manager import Backups, Problem
from hook.certificates import ca_migration, db_clients, operator_clients
from hook.certificates import manager as certificate_manager
from hook.certificates.manager import Keyring
from hook.context import config_rollout
from hook.context import unit as unit_context
from hook.context.unit import Node
from hook.lifecycle import admin_command, upgrade
from hook.lifecycle.admin_command import Place
from hook.reconcile import driver, fast_path
from hook.unit_status import Shown
from relations import certificates, cos, db
from relations.peer.relation import Peers

log = logging.getLogger(__name__)


class Charm(Protocol):
    """What a hook's course uses of the charm."""

    @property
    def unit(self) -> ops.Unit:
        """This unit."""
        ...

    @property
    def app(self) -> ops.Application:
        """Its application."""
        ...

    @property
    def model(self) -> ops.Model:
        """Its model."""
        ...

    @property
    def peers(self) -> Peers:
        """The peer relation."""
        ...

    @property
    def certificates(self) -> certificates.Certificates:
        """The relation with an authority."""
        ...

    @property
    def db(self) -> db.Db:
        """The relations with consumers."""
        ...

    @property
    def cos(self) -> cos.Cos:
        """The relations with agents of observability."""
        ...

    def backups(self, node: Node) -> Backups:
        """Where this application's backups go."""
        ...


def run(
    charm: Charm,
    node: Node,
    recover: str | None = None,
    *,
    event: ops.EventBase | None = None,
) -> Shown:
    """Bring everything in line that an event may have moved.

    Args:
        charm: the charm.
        node: this unit.
        recover: an operator's order to found anew from this unit's disk.
        event: what has brought this hook, None for an action.

    Returns:
        What `juju status` is to say.
    """
    fast_path.forget()
    ticks = isinstance(event, ops.UpdateStatusEvent)
    told = _only_told(event)
    keyring = _keyring(charm, node)
    node.announce = keyring.announce
    node.hook = event is not None and not ticks
    node.quiet = told and keyring.is_fresh()
    trusted = keyring.heed() if node.quiet else keyring.ensure()
    if trusted.again is not None:
        node.wake(trusted.again)
    node.ready = trusted.ready and install.await_packages()
    config_rollout.put_in_place(node, told=event is None or not trusted.ready or told)
    if ticks:
        config_rollout.try_again(node)
    node.refuse_small_storage()
    node.leads = leader = charm.peers.leads()
    with charm.peers.leading():  # members, disks and remotes may take long to be looked at
        plan = driver.reconcile(node, leader=leader, recover=recover)
    # An etcd that is ready, or promoted, only now tells the consumers of it by itself.
    tells = not (node.quiet and ticks) or plan.steps or node.me != node.said
    if tells:
        db_clients.publish(node, charm.db, leader=leader)
        ca_migration.tell(node, charm.db)
    leaving = leader and certificate_manager.revoke(node)
    if leader:
        operator_clients.remember(node)
        keyring.heed()  # no event tells this unit what it revoked itself
    problem = _instruct(charm, node)
    if tells:
        _tell_agents(charm, node)
    if problem and problem.passing and plan.status == "active":
        node.wake(unit_context.WAKE_LONGEST)
    withdrawn = charm.peers.state().get("withdrawn", "") if leader else ""
    record = charm.peers.generation() if leader else None
    aftermath = messages.aftermath(plan.state, withdrawn, record)
    found = unit_status.of(plan, trusted, problem, aftermath or node.settings.notice)
    busy = trusted.message or plan.steps or plan.clocks or aftermath or leaving
    busy = busy or charm.peers.rotations()  # their times come without an event
    if found.status == "active" and not busy:
        upgrade.tidy(node)
        fast_path.remember(node, found.sentence)
    return found


def _keyring(charm: Charm, node: Node) -> Keyring:
    owner = (charm.unit.name, charm.app.name, charm.model.uuid, node.token)
    return Keyring(
        node.certificates,
        charm.peers,
        charm.certificates,
        *owner,
        node.settings.trust_client_authority,
        (*node.settings.sans(charm.unit.name, os.uname().nodename), *charm.db.reached().values()),
        node.settings.authority_overlap,
        charm.db.related or charm.cos.related,
        key_type=node.settings.certificate_key_type,
    )


def _instruct(charm: Charm, node: Node) -> Problem | None:
    """Tell the keeper and `etcd-admin` what changed; answers what the operator is to mend."""
    try:
        problem = None
        if node.ready and node.root.stamp() is not None:
            with charm.peers.leading():  # a remote that does not answer takes a minute
                problem = charm.backups(node).ensure()
        admin_command.ensure(node.charm_dir, Place.of(node))
    except OSError as error:
        log.warning("the keeper and etcd-admin go on with what they had: %s", error)
        return Problem.untold(error)
    if untaken := node.settings.problem:
        return Problem(untaken, reason="configuration")
    return problem


def _tell_agents(charm: Charm, node: Node) -> None:
    """Tell agents what to watch: no unit before its keeper runs, and nothing before a cluster.

    Else they alert of units that wait for others, as those do that are to found or to join it.
    """
    if charm.peers.generation() is not None:
        port, ca = node.settings.metrics_port, operator_clients.server_ca(node)
        charm.cos.publish(port, ca, served=keeper_files.CONFIG.exists())


def _only_told(event: ops.EventBase | None) -> bool:
    """Only time has passed, or a unit has told something: certificates and configuration stay."""
    return isinstance(event, ops.UpdateStatusEvent) or (
        isinstance(event, ops.RelationEvent) and event.relation.name == "cluster"
    )
