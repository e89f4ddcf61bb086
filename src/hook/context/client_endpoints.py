"""The endpoints that clients are given, on relations and in credential tarballs.

These are the URLs of the voting members, unless the cluster has a stable address, which comes from
the option `client-address` or from a load balancer. The leader records the stable address once the
server certificates include it; see `hook.reconcile.load_balancer`.
"""

from __future__ import annotations

import contextlib
import urllib.parse
from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from cluster.model import generation
from etcd import listening
from etcd.admin.endpoint_formats import Endpoints
from etcd.server import config as etcd_config

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Member
    from hook.context.unit import Node, ObservedNode

STABLE_URLS = "client-urls"
"""The key in the application's state that holds the stable address, as space-separated URLs."""


def client_urls(
    node: ObservedNode, relation_id: int | None = None, previous: Sequence[str] = ()
) -> tuple[str, ...]:
    """Return the sorted URLs to publish to a client, or () if no member has started yet.

    A client in another model may have to use the units' public addresses. It then cannot reach a
    related load balancer's address either. A client keeps its `previous` URLs while there is no
    quorum, because the current voters are unknown then.
    """
    voters = voter_urls(node, node.members)
    if not voters:
        return ()
    direct = {_translate(node, unit, url, relation_id) for unit, url in voters.items()}
    same_network = direct == set(voters.values())
    if (stable := stable_urls(node)) and (same_network or node.settings.client_urls):
        return stable
    return tuple(previous if previous and node.members is None else sorted(direct))


def archive_urls(node: Node) -> tuple[str, ...]:
    """Return the URLs for a credentials archive, which may be made before any member starts."""
    planned = (unit.client_url for unit in node.peers.units() if unit.alive and unit.client_url)
    voters = tuple(sorted(set(voter_urls(node, _ask_members(node)).values())))
    return (stable_urls(node) or voters) if voters else tuple(planned)


def _ask_members(node: Node) -> Sequence[Member] | None:
    """Return etcd's members, or None. The units' reports can be several hooks behind etcd."""
    if node.state.me.etcd.started:
        with contextlib.suppress(errors.EtcdError), node.client() as client:
            return client.members().members
    return None


def known_endpoints(node: Node, members: Sequence[Member] | None) -> Endpoints:
    """Return the stable address and the members, for the `endpoints` command."""
    urls = {generation.member_name(unit): url for unit, url in voter_urls(node, members).items()}
    moved = _list_http_urls(node)
    http = sorted(moved.get(url, url) for url in urls.values()) if moved else ()
    return Endpoints(stable_urls(node), urls, tuple(http))


def record_http_urls(node: Node) -> None:
    """Store where each member serves HTTP, for the charm's own requests; see `etcd.listening`."""
    with contextlib.suppress(OSError):  # The disk is full. The next hook tries again.
        listening.record_http_urls(_list_http_urls(node))


def _list_http_urls(node: Node) -> dict[str, str]:
    """Map the client URL of each unit that has an HTTP port to the URL of that port."""
    return {
        unit.client_url: f"{unit.client_url.rpartition(':')[0]}:{unit.http_port}"
        for unit in node.peers.units()
        if unit.client_url and unit.http_port
    }


def stable_urls(node: Node) -> tuple[str, ...]:
    """Return the URLs of the stable address, or () if clients connect to the members."""
    return tuple(node.peers.state().get(STABLE_URLS, "").split())


def voter_urls(node: Node, members: Sequence[Member] | None) -> dict[str, str]:
    """Map the name of each unit that has a voting member, and is staying, to its client URL.

    If `members` is None, the voters are taken from the units' reports.

    Learners reject client requests. A voter that is down stays in the list, because clients fail
    over to the others, and a Kubernetes control plane restarts whenever the list changes.
    """
    units = [unit for unit in node.peers.units() if unit.alive]
    if members is not None:
        return {
            unit.name: unit.client_url or member.client_urls[0]
            for unit in units
            for member in members
            if not member.learner and member.client_urls and queries.is_member_of(member, unit)
        }
    reported = {name for unit in units if unit.etcd.started for name in unit.cluster.voters}
    voters = reported or {
        unit.name for unit in units if unit.etcd.started or unit.disk.token is not None
    }
    return {
        unit.name: unit.client_url for unit in units if unit.client_url and unit.name in voters
    }


def _translate(node: Node, unit: str, url: str, relation_id: int | None) -> str:
    """Return a unit's URL as the application on a relation must address it."""
    if relation_id is None:
        return url
    host = node.peers.cross_model_addresses(unit).get(str(relation_id))
    port = urllib.parse.urlsplit(url).port
    return etcd_config.url(host, port) if host and port else url
