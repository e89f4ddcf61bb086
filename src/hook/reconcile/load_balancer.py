"""Keeps the load balancer's pool, and the stable address that clients are given, up to date.

Each unit reports through the peer relation which hosts its server certificate names, and which
members it wants drained. The leader decides with `cluster.analysis.routing`, and publishes the
result to the load balancer and to its peers.
"""

from __future__ import annotations

import contextlib
import logging
import time
import urllib.parse
from typing import TYPE_CHECKING

import ops

from cluster.analysis import queries, routing
from cluster.analysis.routing import Backend
from etcd.admin import drain
from hook.context import client_endpoints
from machine import files, state_file
from machine.state_file import StateFile
from relations.peer.schema import PeerError
from values import sans

if TYPE_CHECKING:
    from cluster.model.unit_record import Unit
    from cluster.model.view import Member
    from hook.context.unit import Node
    from relations.haproxy import Haproxy

log = logging.getLogger(__name__)

# Keys in the application's state.
_BALANCED = "load-balancer"  # "true" while a load balancer is related
_DRAINED = "drained"  # the members whose drain requests the leader has handled
# Keys in each unit's peer databag, set with `set_extra`. Lists are separated by spaces.
_COVERS = "covers"  # see `Backend.covers`
_DRAINS = "drains"  # see `Backend.drains`
_ADDRESS = "client-ip"  # only if the client URL has a host name, which haproxy does not accept

LEAVING_FILE = StateFile(
    files.MEMORY / "leaving-since",
    state_file.text(float, str),
    default=None,
)


def is_balanced(node: Node) -> bool:
    """Return whether a load balancer is related.

    This reads the leader's record, because a departing unit no longer sees the relation itself.
    """
    return _BALANCED in node.peers.state()


class LoadBalancer:
    """This unit's part in giving clients a stable address, over `haproxy-route-tcp`.

    Attributes:
        notice: after `update` on the leader, why clients do not have the wanted address, or "".
    """

    def __init__(self, node: Node, relation: Haproxy):
        self._node = node
        self._relation = relation
        self.notice = ""

    def sans(self) -> frozenset[str]:
        """Return the hosts that the server certificate must name.

        When the address changes, the old address stays in the result while clients are still given
        it.
        """
        wanted = (*self._node.settings.client_urls, *self._relation_urls())
        return routing.hosts_of((*wanted, *client_endpoints.stable_urls(self._node)))

    def publish_address(self) -> None:
        """Give the load balancer this unit's address. The interface requires it of every unit."""
        if not self._relation.related:
            self._node.peers.set_extra(_ADDRESS, "")
            return
        host = self._node.client_host
        address = host if sans.is_ip(host) else self._node.addresses.client_bind
        self._relation.publish_address(address)
        self._node.peers.set_extra(_ADDRESS, "" if address == host else address)

    def update(self, members: tuple[Member, ...] | None) -> bool:
        """Publish this unit's report and, on the leader, the pool and the stable address.

        Call this after the planner loop, which moves the restart lock. `members` is None if the
        members are unknown.

        Returns:
            Whether the stable address has changed.
        """
        node = self._node
        before = client_endpoints.stable_urls(self._node)
        hosts = self.sans()
        certificate = node.certificates.load("server") if hosts else None
        covered = hosts.intersection(certificate.sans if certificate else ())
        node.peers.set_extra(_COVERS, " ".join(sorted(covered)))
        own = [node.member] if self._wants_own_drain(members) else []
        node.peers.set_extra(_DRAINS, " ".join(sorted({*drain.collect_requests(), *own})))
        if node.peers.is_leader():
            # A leader that is being removed may no longer see the load balancer's relation,
            # although the application still has it.
            if not node.peers.dying:
                node.peers.set_state(_BALANCED, "true" if self._relation.related else "")
                self._publish_stable_address(members)
            self._publish_pool(members)
        answer = node.peers.state().get(_DRAINED, "").split()
        drain.record_answer(answer if is_balanced(node) else None)
        return client_endpoints.stable_urls(node) != before

    def drain_for_removal(self) -> bool:
        """If this unit is being removed, have its member drained before it leaves the cluster.

        Juju tells the other units nothing until this one is gone, and stores a databag only when
        the hook ends. So the first hook of the removal asks for the drain and ends. The next hook
        waits until `routing.REMOVAL_DELAY` has passed, whether or not the drain has happened.

        Returns:
            Whether this hook must end now, and leave the removal of the member to the next.
        """
        node = self._node
        if not (is_balanced(node) and node.peers.dying and node.peers.planned()):
            return False
        if (since := LEAVING_FILE.read()) is not None:
            waited = max(time.monotonic() - since, 0.0)
            time.sleep(max(routing.REMOVAL_DELAY - waited, 0.0))
            return False
        # Postpone the removal only if another hook is certain to follow: Juju runs
        # `cluster-relation-departed` once for each peer. Never postpone it in `storage-detaching`,
        # because the data would be gone before the next hook.
        departs = isinstance(node.event, (ops.RelationDepartedEvent, ops.RelationBrokenEvent))
        if not (departs and node.peers.joined() and node.state.me.etcd.started):
            return False
        try:
            LEAVING_FILE.write(time.monotonic())
        except OSError:
            # With no record that the removal was postponed, every hook would postpone it again.
            return False
        self.update(None)
        return True

    def _wants_own_drain(self, members: tuple[Member, ...] | None) -> bool:
        """Return whether the load balancer should stop sending clients to this unit's member.

        This is the case if the member is about to leave, or if it runs but serves no reads.

        The leader can detect a member that serves no reads, but only while it runs a hook.
        Publishing this unit's drain request triggers such a hook. The keepers on the other units
        would not trigger one, because a member that has lost its peers still responds to them.
        """
        node = self._node
        if node.peers.dying and LEAVING_FILE.read() is not None:
            return True
        if not (node.state.me.etcd.started and is_balanced(node)):
            return False
        return not any(m.healthy and queries.is_member_of(m, node.state.me) for m in members or ())

    def _relation_urls(self) -> tuple[str, ...]:
        return self._relation.urls(self._node.settings.port)

    def _publish_stable_address(self, members: tuple[Member, ...] | None) -> None:
        node = self._node
        wanted = node.settings.client_urls or self._relation_urls()
        published = client_endpoints.stable_urls(node)
        backends = self._backends() if wanted else []
        urls, lacking = routing.choose_address(wanted, published, backends, members)
        node.peers.set_state(client_endpoints.STABLE_URLS, " ".join(urls))
        if lacking:
            address = ", ".join(sorted(routing.hosts_of(wanted)))
            self.notice = (
                f"clients will be given the address {address} once it is in the server "
                f"certificate of {', '.join(lacking)}"
            )
        elif self._relation.related and not self._relation_urls():
            name = self._relation.application
            self.notice = (
                f"waiting for an address from the load balancer {name}: see `juju status {name}`"
            )

    def _publish_pool(self, members: tuple[Member, ...] | None) -> None:
        node = self._node
        relation = self._relation
        if not relation.related:
            node.peers.set_state(_DRAINED, "")
            return
        backends = self._backends()
        previous = relation.pool()
        published = client_endpoints.stable_urls(node)
        lock = node.peers.restart_lock()
        pool = routing.choose_pool(backends, members, lock, published, previous)
        if pool != previous:
            log.info("The load balancer now uses port %s of %s", pool.port, ", ".join(pool.hosts))
        relation.publish_pool(pool, node.settings.port)
        node.peers.set_state(_DRAINED, " ".join(sorted(routing.drain_requests(backends, members))))

    def _backends(self) -> list[Backend]:
        return [self._backend(unit) for unit in self._node.peers.units() if unit.client_url]

    def _backend(self, unit: Unit) -> Backend:
        report: dict[str, str] = {}
        with contextlib.suppress(PeerError):  # That unit reports the error in its own status.
            report = self._node.peers.extras(unit.name)
        host = urllib.parse.urlsplit(unit.client_url or "").hostname or ""
        return Backend(
            unit,
            next(filter(sans.is_ip, (host, report.get(_ADDRESS, ""))), ""),
            covers=frozenset(report.get(_COVERS, "").split()),
            drains=frozenset(report.get(_DRAINS, "").split()),
        )
