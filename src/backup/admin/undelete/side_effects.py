"""Finds what has changed outside a deleted Kubernetes namespace, which an undelete cannot undo.

The API server reassigns a deleted Service's cluster IP and node ports. The garbage collector
deletes the cluster-scoped objects that a deleted namespace owned.
"""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, NamedTuple

from backup.admin.undelete import kubernetes
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from backup.admin.undelete.selection import Selection
    from etcd.client.api import Client
    from etcd.client.responses import KeyValue


class Conflict(NamedTuple):
    """An address, such as `node port 30080`, of a restored Service that another Service has taken.

    Both Services are named as `NAMESPACE/NAME`.
    """

    service: str
    address: str
    taken_by: str


def find_conflicts(cluster: Client, root: bytes, wanted: Mapping[str, bytes]) -> list[Conflict]:
    """Return the addresses in `wanted` that a Service in the running cluster has.

    `wanted` maps each address to the key of the Service to restore. `root` is the API server's
    `--etcd-prefix`, with a trailing slash.
    """
    prefix = root + kubernetes.SERVICES

    def name(key: bytes) -> str:
        return key.removeprefix(prefix).decode(errors="backslashreplace")

    existing = bulk.iter_prefix(cluster.transport, prefix, consistent=False) if wanted else ()
    return sorted(
        Conflict(name(wanted[address]), address, name(entry.key))
        for entry in existing
        for address in kubernetes.service_addresses(entry.value)
        if wanted.get(address, entry.key) != entry.key
    )


def find_collected(
    source: Client, revision: int, cluster: Client, selection: Selection
) -> list[bytes]:
    """Return the keys of the cluster-scoped objects that a namespace owned and that are gone.

    The result includes the objects that those owned in turn. `source` is a server that has
    `revision`, from which the namespace in `selection` is restored.
    """
    entry = bulk.get(source.transport, selection.namespace_key, revision)
    namespace = kubernetes.read_metadata(entry.value) if entry else None
    if namespace is None:
        return []
    dependents: dict[str, list[tuple[bytes, str]]] = {}  # keys and UIDs, by their owner's UID
    for entry in _iter_cluster_scoped(source, selection.root, revision):
        if metadata := kubernetes.read_metadata(entry.value):
            for owner in metadata.owners:
                dependents.setdefault(owner, []).append((entry.key, metadata.uid))
    owners = [namespace.uid]
    collected = set[bytes]()
    while owners:
        for key, uid in dependents.pop(owners.pop(), ()):
            owners.append(uid)
            if bulk.get(cluster.transport, key) is None:
                collected.add(key)
    return sorted(collected - {selection.namespace_key})


def _iter_cluster_scoped(source: Client, root: bytes, revision: int) -> Iterator[KeyValue]:
    """Yield the objects that are in no namespace. Of other resources, only one page is read."""
    for directory in kubernetes.iter_resources(source, root, revision):
        entries = bulk.iter_prefix(source.transport, directory, revision)
        yield from itertools.takewhile(lambda e: not kubernetes.namespace_of(root, e.key), entries)
