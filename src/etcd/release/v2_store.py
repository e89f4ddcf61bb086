"""Find what etcd's v2 API has left in a member's data. etcd 3.6 starts with none of it.

The v2 store is not in the database. It is a JSON tree in the newest raft snapshot, plus the
requests in the WAL after that snapshot. Even a health check of a member with the v2 API is such a
request. A new raft snapshot leaves the requests behind, but keeps the keys.
"""

from __future__ import annotations

import json
import pathlib
from collections.abc import Iterator

import msgspec

import errors
from etcd import proto
from etcd.release import dry_run
from etcd.storage import wal
from machine import untrusted

REMOVED_IN = (3, 6)
"""The first minor version without the v2 API."""
_METHODS = (b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC")


class Leftovers(msgspec.Struct, frozen=True):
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
        keys = _snapshot_keys(snapshot)
        count = 0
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
    content = proto.parse(proto.SnapSnapshot, snapshot).data
    store = json.loads(proto.parse(proto.RaftSnapshot, content).data)
    folder = store["Root"]["Children"].get("1")
    if not folder or not folder["Children"]:
        return set()
    return {key for key, node in folder["Children"].items() if node["ExpireTime"][:4] == "0001"}


def _requests(data_dir: pathlib.Path, after: int) -> Iterator[proto.Request]:
    """Yield the v2 requests after a raft index, except etcd's own, which 3.6 still accepts."""
    logs = [log for log in wal.log_files(data_dir) if wal.FILE_NAME.fullmatch(log.name)]
    starts = (at for at, log in enumerate(logs) if int(log.name[17:33], 16) <= after)
    for log in logs[max(starts, default=0) :]:
        entries = (wal.decode_entry(r.data) for r in wal.records(log) if r.kind == wal.ENTRY)
        for entry in (each for each in entries if each.raft_index > after):
            request = proto.parse(proto.Request, entry.request)
            if request.Method in _METHODS and not request.Path.startswith(b"/0/"):
                yield request


def _apply(request: proto.Request, keys: set[str]) -> None:
    """Update the top-level names. The log has no results, so a name is left out if in doubt."""
    path = request.Path.decode(errors="replace")
    name, _, below = path.removeprefix("/1/").partition("/")
    if not name:
        return
    conditional = request.PrevValue or request.PrevIndex or request.PrevExist
    if not below and (request.Method == b"DELETE" or request.Expiration):
        keys.discard(name)
    elif request.Method in (b"PUT", b"POST") and not conditional:
        keys.add(name)
