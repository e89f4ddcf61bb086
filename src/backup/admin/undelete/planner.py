"""Compares an earlier revision with the present, and decides which keys to restore."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping
from typing import NamedTuple

import msgspec

import progress
from backup.admin import diff
from backup.admin.undelete import kubernetes, ordering, running_clients
from backup.admin.undelete.ordering import StoredObject, WritePosition
from backup.admin.undelete.plan import SkipReason, UndeletePlan
from backup.admin.undelete.selection import Selection, is_lock
from etcd.client import bulk
from etcd.client.api import Client
from etcd.client.responses import KeyValue

# An undelete cannot undo what has changed outside a deleted Kubernetes namespace.
# The API server reassigns a deleted Service's cluster IP and node ports. The garbage collector
# deletes the cluster-scoped objects that a deleted namespace owned.


class Conflict(NamedTuple):
    """An address, such as `node port 30080`, of a restored Service that another Service has taken.

    Both Services are named as `NAMESPACE/NAME`.
    """

    service: str
    address: str
    taken_by: str


def _find_conflicts(cluster: Client, root: bytes, wanted: Mapping[str, bytes]) -> list[Conflict]:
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


def _find_collected(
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


class PastState(NamedTuple):
    """A revision, and a server that has it. That may be the running cluster."""

    server: Client
    revision: int


class Terminating(NamedTuple):
    """An object that already had a deletion timestamp at the chosen revision.

    Attributes:
        requested_at: the Unix time at which its deletion was requested.
        began: the revision at which its deletion began, or 0 if that history is gone.
    """

    key: bytes
    requested_at: int
    began: int


class PlanFindings(msgspec.Struct):
    """Facts about a plan that may need the operator's attention.

    Attributes:
        existed: the number of selected keys at the chosen revision.
        size: bytes of the keys and values to restore.
        terminating: the deleted objects whose deletion had already begun at the chosen revision.
        unusable_namespaces: the namespaces into which objects are restored, but which do not exist
            or are terminating.
        encrypted_namespace: whether a namespace object to restore is encrypted. If so, the object
            may have a deletion timestamp that the charm cannot see.
        conflicts: the addresses of Services to restore that other Services have taken since.
        encrypted_services: whether a Service to restore is encrypted, which hides its addresses.
        collected: the keys of deleted cluster-scoped objects that the selected namespace owned.
    """

    existed: int = 0
    size: int = 0
    terminating: list[Terminating] = msgspec.field(default_factory=list[Terminating])
    unusable_namespaces: list[bytes] = msgspec.field(default_factory=list[bytes])
    encrypted_namespace: bool = False
    conflicts: list[Conflict] = msgspec.field(default_factory=list[Conflict])
    encrypted_services: bool = False
    collected: list[bytes] = msgspec.field(default_factory=list[bytes])

    def first_deletion(self, root: bytes) -> Terminating | None:
        """Return the terminating object that shows best where the deletion began, if any.

        Namespaces are preferred. After that, the object whose deletion began earliest is chosen.
        """

        def rank(each: Terminating) -> tuple[bool, int, int]:
            return not each.key.startswith(root + b"namespaces/"), each.began, each.requested_at

        return min(self.terminating, key=rank, default=None)


class _Cursor:
    """Looks up ascending keys with a prefix. It reads nothing before the first lookup."""

    def __init__(self, state: PastState, prefix: bytes) -> None:
        entries = bulk.iter_prefix(state.server.transport, prefix, state.revision)
        self._keys = (entry.key for entry in entries)
        self._key: bytes | None = b""

    def has(self, key: bytes) -> bool:
        while self._key is not None and self._key < key:
            self._key = next(self._keys, None)
        return self._key == key


class Planner:
    """Decides which keys an undelete restores or skips, and records them in an `UndeletePlan`."""

    def __init__(
        self,
        plan: UndeletePlan,
        selection: Selection,
        source: Client,
        cluster: Client,
        *,
        overwrite: bool,
    ) -> None:
        """Prepare to fill an empty plan.

        `source` is a server that has the earlier revision. It may be the running `cluster`. With
        `overwrite`, keys that have another value or lease now are restored too.
        """
        self._overwrite = overwrite
        self._plan = plan
        self._selection = selection
        self._source = source
        self._cluster = cluster
        self._leases = bulk.lease_ids(cluster.transport)
        # The Kubernetes objects to restore, by their row number in the plan.
        self._objects: dict[int, StoredObject] = {}
        self._addresses: dict[str, bytes] = {}  # the keys of Services to restore, by address
        self._findings = PlanFindings()

    def run(self, revision: int, until: PastState | None = None) -> PlanFindings:
        """Add to the plan every selected key that was deleted or changed after `revision`.

        Changes after `until` are not undone. Without it, no value is replaced.

        Raises:
            errors.CompactedError: the source compacted the revision meanwhile.
            errors.EtcdError: a server did not respond.
        """
        with progress.phase("Comparing keys", unit="keys") as phase:
            prefixes = set(self._selection.prefixes(self._source, revision))
            if self._overwrite:  # Keys that were created since may be of a new resource.
                prefixes.update(self._selection.prefixes(self._cluster, 0))
            for prefix in sorted(prefixes):
                now = bulk.iter_prefix(self._cluster.transport, prefix, consistent=False)
                later = _Cursor(until, prefix) if until else None
                then = self._read_earlier(prefix, revision, phase)
                for each in diff.differences(then, now, leases=self._overwrite):
                    if each.then and each.now:
                        self._add_changed(each.then, each.now, until.revision if until else 0)
                    elif each.then and not (later and later.has(each.key)):
                        self._add_deleted(each.then)
                    elif self._overwrite and self._selection.restores(each.key):
                        reason = SkipReason.CREATED if each.now else SkipReason.WRITTEN_LATER
                        self._plan.add_skipped(each.key, reason)
        objects = list(self._objects.values())
        for number, position in zip(
            self._objects, ordering.assign_positions(objects), strict=True
        ):
            self._plan.move(number, position)
        needed = {each.namespace for each in objects} - {each.defines for each in objects} - {b""}
        self._findings.unusable_namespaces = sorted(filter(self._is_unusable, needed))
        self._findings.conflicts = _find_conflicts(
            self._cluster, self._selection.root, self._addresses
        )
        if any(each.defines for each in objects) and self._selection.namespace:
            self._findings.collected = _find_collected(
                self._source, revision, self._cluster, self._selection
            )
        return self._findings

    def _read_earlier(
        self, prefix: bytes, revision: int, phase: progress.Phase
    ) -> Iterator[KeyValue]:
        for entry in bulk.iter_prefix(self._source.transport, prefix, revision):
            if self._selection.selects(entry.key):
                self._findings.existed += 1
                phase.update(self._findings.existed)
                yield entry

    def _add_changed(self, then: KeyValue, now: KeyValue, until: int) -> None:
        metadata = kubernetes.read_metadata(then.value) if self._overwrite else None
        if not self._overwrite:
            reason = SkipReason.EXISTS
        elif is_lock(now.key, now.lease):
            reason = SkipReason.LOCK
        elif now.mod_revision > until:
            reason = self._reason_to_skip(then, now) or SkipReason.WRITTEN_LATER
        else:
            reason = self._reason_to_skip(then, now) or _reason_to_keep_object(then, metadata, now)
        if reason:
            self._plan.add_skipped(now.key, reason)
        else:
            self._add(then, metadata, now.mod_revision)

    def _add_deleted(self, entry: KeyValue) -> None:
        if reason := self._reason_to_skip(entry, None):
            self._plan.add_skipped(entry.key, reason)
            return
        metadata = kubernetes.read_metadata(entry.value)
        if metadata and metadata.deleted_at:
            rewound = kubernetes.rewind(self._source, entry)
            began = rewound.began if rewound else 0
            self._findings.terminating.append(Terminating(entry.key, metadata.deleted_at, began))
            if rewound is None:
                self._plan.add_skipped(entry.key, SkipReason.TERMINATING)
                return
            entry = rewound.entry
            metadata = kubernetes.read_metadata(rewound.entry.value)
        self._add(entry, metadata)

    def _add(
        self, entry: KeyValue, metadata: kubernetes.Metadata | None, replaces: int = 0
    ) -> None:
        number = self._plan.add(
            bulk.NewKey(entry.key, entry.value, entry.lease, replaces),
            WritePosition(0, entry.create_revision),
        )
        self._findings.size += len(entry.key) + len(entry.value)
        if metadata or kubernetes.is_encrypted(entry.value):
            found = self._describe(entry, metadata)
            if replaces:  # The namespace exists, so its contents need not be written first.
                found = found._replace(defines=b"")
            self._objects[number] = found
            self._findings.encrypted_namespace |= bool(found.defines) and not metadata
            if entry.key.startswith(self._selection.root + kubernetes.SERVICES):
                addresses = kubernetes.service_addresses(entry.value)
                self._addresses |= dict.fromkeys(addresses, entry.key)
                self._findings.encrypted_services |= not metadata

    def _reason_to_skip(self, entry: KeyValue, now: KeyValue | None) -> SkipReason | None:
        if self._selection.excludes(entry.key):
            return SkipReason.EXCLUDED
        if self._selection.is_transient(entry.key):
            return SkipReason.TRANSIENT
        if is_lock(entry.key, entry.lease):
            return SkipReason.LOCK
        if entry.lease and entry.lease not in self._leases:
            return SkipReason.LEASE_EXPIRED
        if (
            self._overwrite
            and not self._selection.names(entry.key)
            and running_clients.is_client_state(self._cluster, entry, now)
        ):
            return SkipReason.IN_USE
        return None

    def _describe(self, entry: KeyValue, metadata: kubernetes.Metadata | None) -> StoredObject:
        root = self._selection.root
        name = entry.key.rpartition(b"/")[2]
        return StoredObject(
            entry.create_revision,
            metadata.uid if metadata else "",
            metadata.owners if metadata else (),
            kubernetes.namespace_of(root, entry.key),
            name if entry.key == kubernetes.namespace_key(root, name) else b"",
        )

    def _is_unusable(self, namespace: bytes) -> bool:
        key = kubernetes.namespace_key(self._selection.root, namespace)
        entry = bulk.get(self._cluster.transport, key)
        return entry is None or bool(kubernetes.deleted_at(entry.value))


def _reason_to_keep_object(
    then: KeyValue, earlier: kubernetes.Metadata | None, now: KeyValue
) -> SkipReason | None:
    """Return why a Kubernetes object must keep its value, or None if it may be replaced.

    An object that was created again has a new UID. If it got the old UID back, the garbage
    collector would delete its dependents. Nor does Kubernetes expect a deletion to be called off.
    """
    current = kubernetes.read_metadata(now.value)
    if current and current.deleted_at:
        return SkipReason.TERMINATING
    if earlier and current:
        return SkipReason.CREATED if earlier.uid != current.uid else None
    is_encrypted = kubernetes.is_encrypted(then.value) or kubernetes.is_encrypted(now.value)
    return (
        SkipReason.CREATED
        if is_encrypted and then.create_revision != now.create_revision
        else None
    )
