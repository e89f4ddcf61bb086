"""A data set like that of a large Kubernetes cluster: many small objects, with history."""

import concurrent.futures
import json
import random
from typing import TYPE_CHECKING

from etcd import proto
from etcd.client import bulk

if TYPE_CHECKING:
    from collections.abc import Sequence

    from etcd.client.api import Client

NAMESPACES = 100
_RESOURCES = ("pods", "configmaps", "secrets", "replicasets", "example.com/widgets")
_REWRITTEN = 5  # every fifth object has an older version too
_BATCH = 100  # objects per transaction
_WRITERS = 4
_SIZES = (1024, 4096)  # bytes of a value


def write_objects(client: Client, first: int, count: int) -> None:
    """Add objects until there are `count`, and give every fifth of all objects a new version."""
    words = [random.Random(n).randbytes(4).hex() for n in range(4096)]
    # Real objects repeat their field names and labels, so they compress. So does this text.
    text = " ".join(random.Random(0).choices(words, k=200_000))

    def put(numbers: Sequence[int]) -> None:
        chance = random.Random(numbers[0] + count)
        request = proto.TxnRequest()
        for number in numbers:
            start, size = chance.randrange(len(text) - _SIZES[1]), chance.randint(*_SIZES)
            value = _value(f"object-{number}", text[start : start + size - 100])
            request.success.append(
                proto.RequestOp(request_put=proto.PutRequest(key=_key(number), value=value))
            )
        client.transport.call("KV/Txn", request)

    for number in range(NAMESPACES):
        client.put(namespace_key(number), _value(namespace(number), ""))
    with concurrent.futures.ThreadPoolExecutor(_WRITERS) as pool:
        for numbers in (range(first, count), range(0, count, _REWRITTEN)):
            list(
                pool.map(put, (numbers[at : at + _BATCH] for at in range(0, len(numbers), _BATCH)))
            )


def namespace(number: int) -> str:
    """Return the name of a namespace."""
    return f"team-{number:03}"


def namespace_key(number: int) -> str:
    """Return the key of a namespace object."""
    return f"/registry/namespaces/{namespace(number)}"


def delete_namespace(client: Client, number: int) -> None:
    """Delete a namespace in the order of Kubernetes: mark it, empty it, and remove it."""
    marked = _value(namespace(number), "", deletionTimestamp="2026-01-01T00:00:00Z")
    client.put(namespace_key(number), marked)
    for resource in _RESOURCES:
        prefix = f"/registry/{resource}/{namespace(number)}/".encode()
        request = proto.DeleteRangeRequest(key=prefix, range_end=bulk.prefix_end(prefix))
        client.transport.call("KV/DeleteRange", request)
    client.delete(namespace_key(number))


def overwrite_namespace(client: Client, number: int) -> int:
    """Give every object in a namespace another value of the same size, and return their count."""
    count = 0
    for resource in _RESOURCES:
        entries = [
            bulk.NewKey(each.key, each.value[:-3] + b'!"}', 0, each.mod_revision)
            for each in client.iter_prefix(f"/registry/{resource}/{namespace(number)}/")
        ]
        for first in range(0, len(entries), _BATCH):
            bulk.write_all(client.transport, entries[first : first + _BATCH])
        count += len(entries)
    return count


def _key(number: int) -> bytes:
    resource = _RESOURCES[number // NAMESPACES % len(_RESOURCES)]
    name = f"checkout-service-{number * 2654435761 % 2**32:08x}"
    return f"/registry/{resource}/{namespace(number % NAMESPACES)}/{name}".encode()


def _value(uid: str, spec: str, **metadata: str) -> bytes:
    fields = {"apiVersion": "v1", "metadata": {"uid": uid, **metadata}, "spec": spec}
    return json.dumps(fields).encode()
