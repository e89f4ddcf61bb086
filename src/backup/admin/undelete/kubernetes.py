"""How the Kubernetes API server stores objects in etcd, and when their deletion began.

Below the server's `--etcd-prefix`, an object in a namespace has one of these keys:

    RESOURCE/NAMESPACE/NAME             most built-in resources
    services/specs/NAMESPACE/NAME       Services; `services/endpoints` holds Endpoints
    GROUP/RESOURCE/NAMESPACE/NAME       custom resources; a group's name always has a dot

Built-in resources are stored as protobuf, and custom resources as JSON. With encryption at rest,
the whole value is encrypted, including its metadata.

Kubernetes deletes a namespace in many writes. The first sets the namespace's deletion timestamp,
the following ones delete its contents, and the last deletes the namespace's key. Any object with a
finalizer or a grace period goes through the same first and last steps.
"""

from __future__ import annotations

import contextlib
import datetime
import json
from typing import TYPE_CHECKING, Any, NamedTuple

import errors
from errors import BackupError
from etcd import proto, protowire
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from backup.pitr.history import SegmentChanges
    from etcd.client.api import Client
    from etcd.client.responses import KeyValue

DEFAULT_ROOT = b"/registry/"
SERVICES = b"services/specs/"
_PROTOBUF = b"k8s\0"
_ENCRYPTED = b"k8s:enc:"
# Protobuf field numbers: `raw` in runtime.Unknown, and `metadata` in every Kubernetes object.
_RAW, _METADATA = 2, 1
_UID, _DELETION_TIMESTAMP, _GRACE_PERIOD, _OWNER_REFERENCES = 5, 9, 10, 13  # fields of ObjectMeta
_SPEC, _NODE_PORT = 2, 5  # fields of Service and of ServicePort
_PORTS, _CLUSTER_IP, _HEALTH_CHECK_PORT, _CLUSTER_IPS = 1, 3, 12, 18  # fields of ServiceSpec
_SECONDS = 1  # field of Time
_OWNER_UID = 4  # field of OwnerReference
# Any client can write any bytes, so decoding a value can fail in all these ways.
_MALFORMED = (ValueError, LookupError, TypeError, AttributeError, RecursionError)

# The search for a deleted key reads the key at earlier and earlier revisions. Each step skips as
# many revisions as the search has already covered, divided by this number.
_PROBE_RATIO = 100
_CLOCK_SKEW = 600.0  # seconds by which an API server's clock may be ahead of the archiver's


class Metadata(NamedTuple):
    """The parts of an object's metadata that matter for undeleting it.

    `owners` holds UIDs. `deleted_at` is the Unix time at which deletion was requested, or 0.
    """

    uid: str
    owners: tuple[str, ...] = ()
    deleted_at: int = 0


def namespace_key(root: bytes, namespace: bytes) -> bytes:
    """Return the key of a namespace object."""
    return root + b"namespaces/" + namespace


def _has_subdirectories(name: bytes) -> bool:
    """Return whether `<--etcd-prefix>/<name>/` is followed by a resource type in etcd's keys.

    That is the case if `name` is an API group or `services`. Any other `name` is itself a resource
    type, and is followed directly by the namespace if the object has one.
    """
    return b"." in name or name == b"services"


def iter_resources(client: Client, root: bytes, revision: int) -> Iterator[bytes]:
    """Yield the key prefix of each resource type that has objects at `revision`, in order."""
    for directory in bulk.iter_directories(client.transport, root, revision):
        if _has_subdirectories(directory[len(root) : -1]):
            yield from bulk.iter_directories(client.transport, directory, revision)
        else:
            yield directory


def namespace_of(root: bytes, key: bytes) -> bytes:
    """Return the namespace that a key is in, or b"" if it is in none."""
    if not key.startswith(root):
        return b""
    parts = key[len(root) :].split(b"/")
    return parts[-2] if len(parts) == 3 + _has_subdirectories(parts[0]) else b""


def is_encrypted(value: bytes) -> bool:
    """Return whether the API server encrypted a value."""
    return value.startswith(_ENCRYPTED)


def read_metadata(value: bytes) -> Metadata | None:
    """Return an object's metadata, or None if the value is not a readable Kubernetes object."""
    with contextlib.suppress(*_MALFORMED):
        if value.startswith(_PROTOBUF):
            return _from_protobuf(memoryview(value)[len(_PROTOBUF) :])
        if value.startswith(b"{") and b'"apiVersion"' in value:
            return _from_json(json.loads(value)["metadata"])
    return None


def deleted_at(value: bytes) -> int:
    """Return when the deletion of an object was requested, or 0 if the value shows no deletion."""
    metadata = read_metadata(value)
    return metadata.deleted_at if metadata else 0


def service_addresses(value: bytes) -> set[str]:
    """Return a Service's cluster IPs and node ports, such as `node port 30080`, if readable."""
    try:
        if value.startswith(_PROTOBUF):
            spec = protowire.get_bytes(protowire.get_bytes(value[len(_PROTOBUF) :], _RAW), _SPEC)
            fields = (_CLUSTER_IP, _CLUSTER_IPS)
            ips = [ip.decode() for n in fields for ip in protowire.get_repeated_bytes(spec, n)]
            listed = protowire.get_repeated_bytes(spec, _PORTS)
            ports = [protowire.get_int(port, _NODE_PORT) for port in listed]
            ports.append(protowire.get_int(spec, _HEALTH_CHECK_PORT))
        else:
            spec = json.loads(value)["spec"]
            ips = [spec.get("clusterIP"), *spec.get("clusterIPs", ())]
            ports = [port.get("nodePort") for port in spec.get("ports", ())]
            ports.append(spec.get("healthCheckNodePort"))
    except _MALFORMED:
        return set()
    addresses = {f"cluster IP {ip}" for ip in ips if ip and ip != "None"}  # "None" is headless
    return addresses | {f"node port {port}" for port in ports if port}


def _from_protobuf(envelope: memoryview) -> Metadata:
    fields = protowire.get_bytes(protowire.get_bytes(envelope, _RAW), _METADATA)
    owners = protowire.get_repeated_bytes(fields, _OWNER_REFERENCES)
    deadline = protowire.get_int(protowire.get_bytes(fields, _DELETION_TIMESTAMP), _SECONDS)
    return Metadata(
        protowire.get_bytes(fields, _UID).decode(),
        tuple(protowire.get_bytes(owner, _OWNER_UID).decode() for owner in owners),
        _requested_at(deadline, protowire.get_int(fields, _GRACE_PERIOD)),
    )


def _from_json(fields: Any) -> Metadata:
    deadline = 0
    if stamp := fields.get("deletionTimestamp"):
        deadline = int(datetime.datetime.strptime(stamp, "%Y-%m-%dT%H:%M:%S%z").timestamp())
    owners: Any = fields.get("ownerReferences") or ()
    return Metadata(
        str(fields["uid"]),
        tuple(str(owner["uid"]) for owner in owners),
        _requested_at(deadline, fields.get("deletionGracePeriodSeconds") or 0),
    )


def _requested_at(deadline: int, grace_period: int) -> int:
    """Return the Unix time at which an object's deletion was requested, or 0 if it was not.

    `deadline` is the object's deletion timestamp, which Kubernetes sets to the time of the request
    plus the grace period.
    """
    return max(deadline - grace_period, 1) if deadline else 0


class Rewound(NamedTuple):
    """A Kubernetes object as it was just before its deletion began.

    `entry` is the object's last version without a deletion timestamp. `began` is the revision at
    which the deletion began, that is, the revision of the next write to the object.
    """

    entry: KeyValue
    began: int


def rewind(client: Client, entry: KeyValue) -> Rewound | None:
    """Return an object's last version from before it got a deletion timestamp.

    `entry` is a version that has the timestamp. Return None if etcd no longer has the history that
    is needed.
    """
    with contextlib.suppress(errors.CompactedError):
        while entry.version > 1:
            earlier = bulk.get(client.transport, entry.key, entry.mod_revision - 1)
            if earlier is None:
                break
            if not deleted_at(earlier.value):
                return Rewound(earlier, entry.mod_revision)
            entry = earlier
    return None


def find_in_cluster(client: Client, key: bytes) -> int:
    """Return the revision at which a key's latest deletion began, or 0 if it is not found.

    This reads the key at earlier and earlier revisions. The steps grow, so it can miss a key that
    existed for less than a hundredth of the revisions since its deletion.

    Raises:
        BackupError: the object is encrypted.
    """
    current = bulk.get(client.transport, key)
    newest = absent = current.create_revision - 1 if current else client.revision()
    with contextlib.suppress(errors.CompactedError):
        while absent > 1:
            probe = max(absent - 1 - (newest - absent) // _PROBE_RATIO, 1)
            if entry := bulk.get(client.transport, key, probe):
                return _find_start(client, entry, probe, absent)
            absent = probe
    return 0


def _find_start(client: Client, entry: KeyValue, present: int, absent: int) -> int:
    """Return the revision at which a key's deletion began, or 0 if that revision is compacted.

    `entry` is the key as it was at revision `present`. The key no longer exists at the later
    revision `absent`.
    """
    while absent - present > 1:
        middle = (present + absent) // 2
        if found := bulk.get(client.transport, entry.key, middle):
            present = middle
            entry = found
        else:
            absent = middle
    _check_readable(entry.value)
    if not deleted_at(entry.value):
        return absent  # the key was deleted directly in etcd
    rewound = rewind(client, entry)
    return rewound.began if rewound else 0


def find_in_archive(segments: Iterable[SegmentChanges]) -> int:
    """Return the revision at which a key's latest deletion began, or 0 if it is not found.

    `segments` is the key's history, newest first.

    Raises:
        BackupError: the object is encrypted.
    """
    began = requested = 0
    for segment, changes in segments:
        if segment.ended < requested - _CLOCK_SKEW:
            # This segment ended before the deletion was requested, so stop. Reading on to the
            # object's previous version could mean reading months of the archive.
            break
        for change in reversed(changes):
            if began:
                value = proto.parse(proto.KeyValue, change.row).value
                _check_readable(value)
                if not (requested := deleted_at(value)):
                    return began
            if began or change.deleted:
                began = change.revision
    return began


def _check_readable(value: bytes) -> None:
    if is_encrypted(value):
        raise BackupError(
            "Cannot tell when the deletion began, because the namespace object is encrypted. Give "
            "a time or a revision from before the deletion. Nothing was changed"
        )
