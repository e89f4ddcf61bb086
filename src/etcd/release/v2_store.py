"""Find what etcd's v2 API has left in a member's data. etcd 3.6 starts with none of it.

The v2 store is not in the database. It is a JSON tree in the newest raft snapshot, plus the
requests in the WAL after that snapshot. Even a health check of a member with the v2 API is such a
request. A new raft snapshot leaves the requests behind, but keeps the keys.
"""

from __future__ import annotations

import dataclasses
import json
from typing import TYPE_CHECKING

import errors
from etcd import protowire
from etcd.release import dry_run
from etcd.storage import wal
from machine import untrusted

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

REMOVED_IN = (3, 6)
"""The first minor version without the v2 API."""
_METHODS = (b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC")
_METHOD, _PATH, _PREV_VALUE, _PREV_INDEX, _PREV_EXIST, _EXPIRATION = 2, 3, 6, 7, 8, 9
"""Fields of `etcdserverpb.Request`."""


@dataclasses.dataclass(frozen=True)
class Leftovers:
    """What the v2 API has left.

    Attributes:
        keys: the top-level keys and directories, except those that expire.
        requests: the number of requests that etcd would replay at its next start.
    """

    keys: tuple[str, ...] = ()
    requests: int = 0


def read(data_dir: pathlib.Path) -> Leftovers:
    """Return the leftovers in a data directory. Its member may be running.

    Raises:
        errors.DataError: the files cannot be read.
    """
    try:
        name, snapshot = dry_run.raft_snapshot(data_dir)
        keys, count = _snapshot_keys(snapshot), 0
        for request in _requests(data_dir, after=int(name[17:33] or "0", 16)):
            _apply(request, keys)
            count += 1
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise errors.DataError(f"Cannot read the raft log in {data_dir}: {error}") from error
    shown = (key for key in sorted(keys) if not key.startswith("_"))  # etcd ignores hidden keys
    return Leftovers(tuple(untrusted.printable(f"/{key}", 60) for key in shown), count)


def _snapshot_keys(snapshot: bytes) -> set[str]:
    """Return the names under `/1`, where etcd keeps the clients' keys."""
    if not snapshot:
        return set()
    store = json.loads(protowire.get_bytes(protowire.get_bytes(snapshot, 2), 1))
    folder = store["Root"]["Children"].get("1")
    if not folder or not folder["Children"]:
        return set()
    return {key for key, node in folder["Children"].items() if node["ExpireTime"][:4] == "0001"}


def _requests(data_dir: pathlib.Path, after: int) -> Iterator[bytes]:
    """Yield the v2 requests after a raft index, except etcd's own, which 3.6 still accepts."""
    logs = [log for log in wal.log_files(data_dir) if wal.FILE_NAME.fullmatch(log.name)]
    starts = (at for at, log in enumerate(logs) if int(log.name[17:33], 16) <= after)
    for log in logs[max(starts, default=0) :]:
        for entry in (record.data for record in wal.records(log) if record.kind == wal.ENTRY):
            changes_members = protowire.get_int(entry, 1)
            if changes_members or protowire.get_int(entry, 3) <= after:
                continue
            request = protowire.get_bytes(entry, 4)
            method = protowire.get_bytes(request, _METHOD)
            if method in _METHODS and not protowire.get_bytes(request, _PATH).startswith(b"/0/"):
                yield request


def _apply(request: bytes, keys: set[str]) -> None:
    """Update the top-level names. The log has no results, so a name is left out if in doubt."""
    fields = dict(protowire.iter_fields(request))
    path = protowire.get_bytes(request, _PATH).decode(errors="replace")
    name, _, below = path.removeprefix("/1/").partition("/")
    if not name:
        return
    method = fields[_METHOD]
    if not below and (method == b"DELETE" or fields.get(_EXPIRATION)):
        keys.discard(name)
    elif method in (b"PUT", b"POST") and not any(
        fields.get(condition) for condition in (_PREV_VALUE, _PREV_INDEX, _PREV_EXIST)
    ):
        keys.add(name)
