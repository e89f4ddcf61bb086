"""Identifies the last write in a backup or a segment, so that a cluster can be asked about it.

A cluster that went back in time uses its revision numbers again, so a revision alone does not show
that stored data is part of the cluster's history. Reading one key at that revision does, unless
both histories made the very same write there.
"""

from __future__ import annotations

import collections
import hashlib
import math
from typing import TYPE_CHECKING

import errors
from etcd import proto
from etcd.changelog import replay, segment
from etcd.client import responses
from etcd.client.responses import LastWrite

if TYPE_CHECKING:
    import pathlib

    from etcd.client.api import Client
    from etcd.storage import bbolt


def read_snapshot(file: bbolt.File) -> LastWrite | None:
    """Return a snapshot's last write, or None if it has none or its key is too long."""
    name, row = file.last(file.bucket(b"key")) or (b"", b"")
    # Rows are named by their revision. The name of a deletion has a suffix.
    return _from_row(row, deleted=len(name) > replay.ROW_KEY.size) if row else None


def read_segment(path: pathlib.Path, until: float = math.inf) -> LastWrite | None:
    """Return a segment's last write up to a revision, or None if it has none or a too long key.

    Raises:
        errors.ArchiveError: the segment is malformed.
    """
    changes = (c for record in segment.read(path) for c in record.changes if c.revision <= until)
    for change in collections.deque(changes, maxlen=1):
        return _from_row(change.row, deleted=change.deleted)
    return None


def is_contradicted(client: Client, revision: int, write: LastWrite) -> bool:
    """Return whether a cluster's history lacks `write`, which was the last one up to `revision`.

    The cluster must have reached that revision. Return False if it has compacted it.

    Raises:
        errors.EtcdError: etcd does not respond.
    """
    key = bytes.fromhex(write.key)
    try:
        found = client.get(key, revision=revision)
        if write.digest:
            return found is None or digest(found) != write.digest
        return found is not None or client.get(key, revision=revision - 1) is None
    except errors.CompactedError:
        return False


def digest(found: responses.KeyValue) -> str:
    """Return the digest of a key's value and metadata."""
    metadata = f"{found.create_revision} {found.mod_revision} {found.version} {found.lease} "
    return hashlib.sha256(metadata.encode() + found.value).hexdigest()[:16]


def _from_row(row: bytes, *, deleted: bool) -> LastWrite | None:
    try:
        found = responses.parse_key_value(proto.parse(proto.KeyValue, row))
    except ValueError:  # The checks of the whole file report the damage.
        return None
    if not 0 < len(found.key) <= responses.MAX_LAST_KEY_BYTES:
        return None
    return LastWrite(found.key.hex(), "" if deleted else digest(found))
