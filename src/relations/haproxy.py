"""The requirer side of the `haproxy-route-tcp` relation. Every databag value is JSON."""

from __future__ import annotations

import contextlib
import json
import logging
from collections.abc import Mapping
from typing import Any, cast

import ops

from cluster.analysis.routing import Pool
from relations import fields, liveness
from values import addresses, sans
from values.invalid import InvalidValueError

log = logging.getLogger(__name__)

ENDPOINT = "haproxy-route-tcp"
_OPTIONS: Mapping[str, object] = {
    # etcd authenticates clients by their certificates, so TLS must pass through.
    "tls_terminate": False,
    # A dead member is noticed after three failed checks, which take at most six seconds.
    "check": {"interval": 1, "rise": 2, "fall": 3},
    # `leastconn` would send every new connection to a member that has just restarted.
    "load_balancing": {"algorithm": "roundrobin"},
    # Until the checks notice a dead member, retry its connections on another member.
    "retry": {"count": 3, "redispatch": True},
    # A watch can be idle for a long time.
    "timeout": {"server": 3600, "connect": 2, "queue": None},
}


class Haproxy(liveness.Endpoint):
    """Typed access to the relation with the load balancer."""

    NAME = ENDPOINT

    def urls(self, default_port: int) -> tuple[str, ...]:
        """Return the sorted URLs at which clients reach the load balancer, if any are known."""
        relation = self._relation
        if relation is None or not relation.app:
            return ()
        found: set[str] = set()
        for entry in _read_strings(relation.data[relation.app], "endpoints"):
            try:
                found.add(_parse_endpoint(entry, default_port))
            except InvalidValueError as error:
                log.warning("Ignoring an endpoint of the load balancer: %s", error)
        return tuple(sorted(found))[: addresses.MAX_ENTRIES]

    def ensure_address(self) -> None:
        """Publish an IP address for this unit, unless it has published one already.

        haproxy drops the whole application while any unit on the relation has no address. So this
        needs neither valid options nor the peer relation. A reconcile later calls
        `publish_address` with the address that the member really uses.
        """
        relation = self._relation
        if relation is None or "address" in (bag := relation.data[self._charm.unit]):
            return
        hosts: list[str] = []
        with contextlib.suppress(ops.ModelError):  # The reconcile reports a missing address.
            if binding := self._charm.model.get_binding("db"):
                hosts = [str(binding.network.ingress_address), str(binding.network.bind_address)]
        hosts.append(bag.get("ingress-address", ""))  # Juju writes this key.
        if address := next(filter(sans.is_ip, hosts), None):
            self.publish_address(address)

    def publish_address(self, address: str) -> None:
        """Publish this unit's IP address."""
        if relation := self._relation:
            _write(relation.data[self._charm.unit], {"address": address})

    def pool(self) -> Pool:
        """Return the backend hosts and port that were last sent to haproxy. Leader only."""
        if (relation := self._relation) is None:
            return Pool()
        bag = relation.data[self._charm.app]
        port = _read(bag, "backend_port")
        return Pool(_read_strings(bag, "hosts"), port) if isinstance(port, int) else Pool()

    def publish_pool(self, pool: Pool, port: int) -> None:
        """Ask the load balancer to forward `port` to the hosts in `pool`. Leader only.

        An empty pool is not published, because haproxy would then forward to every unit.
        """
        if pool.hosts and (relation := self._relation):
            route = {"port": port, "backend_port": pool.port, "hosts": pool.hosts}
            _write(relation.data[self._charm.app], {**route, **_OPTIONS})


def _parse_endpoint(entry: str, default_port: int) -> str:
    """Convert one of haproxy's `host:port` endpoints to a URL.

    haproxy writes IPv6 addresses without brackets, so the brackets are added here.
    """
    host, _, port = entry.rpartition(":")
    if ":" in host and sans.is_ip(host):
        entry = f"[{host}]:{port}"
    return addresses.parse_entry(entry.removeprefix("tcp://"), default_port)


def _read(bag: Mapping[str, str], key: str) -> Any:
    """Return a decoded value, or None if it is missing or malformed."""
    with contextlib.suppress(ValueError, RecursionError):
        return json.loads(fields.read_or_ignore(bag, key) or "null")
    log.warning("Ignoring the key %s of the relation %s, because it is not JSON", key, ENDPOINT)
    return None


def _read_strings(bag: Mapping[str, str], key: str) -> tuple[str, ...]:
    value = _read(bag, key)
    entries = cast("list[object]", value) if isinstance(value, list) else []
    return tuple(each for each in entries if isinstance(each, str))


def _write(bag: ops.RelationDataContent, values: Mapping[str, object]) -> None:
    liveness.write(bag, {key: json.dumps(value, sort_keys=True) for key, value in values.items()})
