"""The course of a hook: certificates, options, the loop, clients, the keeper, the status."""

from __future__ import annotations

import logging
import os
from typing import TYPE_CHECKING, Protocol

import ops

from backup import keeper_files
from cluster import status
from etcd import install
from hook import backups as unit_backups
from hook import certificates as unit_certificates
from hook import changeover, client_access, consumers, idle, launcher, options, shown, upgrades
from hook import unit as units

if TYPE_CHECKING:
    from relations import certificates, cos, db, peers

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
    def peers(self) -> peers.Peers:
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

    def backups(self, node: units.Node) -> unit_backups.Backups:
        """Where this application's backups go."""
        ...


def run(
    charm: Charm,
    node: units.Node,
    recover: str | None = None,
    *,
    event: ops.EventBase | None = None,
) -> shown.Shown:
    """Bring everything in line that an event may have moved.

    Args:
        charm: the charm.
        node: this unit.
        recover: an operator's order to found anew from this unit's disk.
        event: what has brought this hook, None for an action.

    Returns:
        What `juju status` is to say.
    """
    from hook import reconcile  # costly, and most ticks do not come here

    idle.forget()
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
    options.put_in_place(node, told=event is None or not trusted.ready or told)
    if ticks:
        options.try_again(node)
    node.refuse_small_storage()
    node.leads = leader = charm.peers.leads()
    with charm.peers.leading():  # members, disks and remotes may take long to be looked at
        plan = reconcile.reconcile(node, leader=leader, recover=recover)
    # An etcd that is ready, or promoted, only now tells the consumers of it by itself.
    tells = not (node.quiet and ticks) or plan.steps or node.me != node.said
    if tells:
        consumers.publish(node, charm.db, leader=leader)
        changeover.tell(node, charm.db)
    leaving = leader and unit_certificates.revoke(node)
    if leader:
        client_access.remember(node)
        keyring.heed()  # no event tells this unit what it revoked itself
    problem = _instruct(charm, node)
    if tells:
        _tell_agents(charm, node)
    if problem and problem.passing and plan.status == "active":
        node.wake(units.WAKE_LONGEST)
    withdrawn = charm.peers.state().get("withdrawn", "") if leader else ""
    record = charm.peers.generation() if leader else None
    aftermath = status.aftermath(plan.state, withdrawn, record)
    found = shown.of(plan, trusted, problem, aftermath or node.settings.notice)
    busy = trusted.message or plan.steps or plan.clocks or aftermath or leaving
    busy = busy or charm.peers.rotations()  # their times come without an event
    if found.status == "active" and not busy:
        upgrades.tidy(node)
        idle.remember(node, found.sentence)
    return found


def _keyring(charm: Charm, node: units.Node) -> unit_certificates.Keyring:
    owner = (charm.unit.name, charm.app.name, charm.model.uuid, node.token)
    return unit_certificates.Keyring(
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


def _instruct(charm: Charm, node: units.Node) -> unit_backups.Problem | None:
    """Tell the keeper and `etcd-admin` what changed; answers what the operator is to mend."""
    try:
        problem = None
        if node.ready and node.root.stamp() is not None:
            with charm.peers.leading():  # a remote that does not answer takes a minute
                problem = charm.backups(node).ensure()
        launcher.ensure(node.charm_dir, launcher.Place.of(node))
    except OSError as error:
        log.warning("the keeper and etcd-admin go on with what they had: %s", error)
        return unit_backups.Problem.untold(error)
    if untaken := node.settings.problem:
        return unit_backups.Problem(untaken, reason="configuration")
    return problem


def _tell_agents(charm: Charm, node: units.Node) -> None:
    """Tell agents what to watch: no unit before its keeper runs, and nothing before a cluster.

    Else they alert of units that wait for others, as those do that are to found or to join it.
    """
    if charm.peers.generation() is not None:
        port, ca = node.settings.metrics_port, client_access.server_ca(node)
        charm.cos.publish(port, ca, served=keeper_files.CONFIG.exists())


def _only_told(event: ops.EventBase | None) -> bool:
    """Only time has passed, or a unit has told something: certificates and configuration stay."""
    return isinstance(event, ops.UpdateStatusEvent) or (
        isinstance(event, ops.RelationEvent) and event.relation.name == "cluster"
    )
