"""Hash the keys of serving members without blocking them.

etcd's own HashKV stops a member's writes until it has read every key. A snapshot stops nothing. So
each member sends a rate-limited snapshot, and this module computes the same hash from that copy.
"""

from __future__ import annotations

import concurrent.futures
import contextlib
import logging
from typing import TYPE_CHECKING

import errors
from cluster.analysis import queries
from etcd.changelog import kv_hash
from etcd.client import snapshot_stream
from etcd.client.comparison import HashKV
from etcd.storage import bbolt
from etcd.storage.outline import Outline

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.model.view import Member
    from etcd.client.api import Client

log = logging.getLogger(__name__)

READ_RATE = 32 << 20
"""Bytes per second from each member. A member cannot reuse its free pages during a snapshot."""
_TIMEOUT = 60.0  # seconds, in addition to the time to read the databases


def estimate_timeout(members: Sequence[Member]) -> float:
    """Return the seconds that copying these members may take on slow machines."""
    return _TIMEOUT + 2 * sum(member.size for member in members) / queries.DISK_READ_RATE


def hash_copies(
    client: Client, members: Sequence[Member], revision: int
) -> dict[int, HashKV | None]:
    """Return the members' hashes at a revision that they have all applied, by member ID.

    The hashes are comparable: they leave out the history that any of the members has compacted,
    and do not depend on etcd's version. The copies start together, so that a compaction cannot
    pass `revision` while one member waits for another.

    The hash is None if the pages of the member's database are damaged. A member is left out if it
    could not be copied, or has compacted `revision`.
    """
    timeout = estimate_timeout(members)
    result: dict[int, HashKV | None] = {}
    usable: dict[int, Outline] = {}
    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as pool:
        copies = [pool.submit(_copy, client, m.client_urls[0], timeout) for m in members]
        for member, copy in zip(members, copies, strict=True):
            try:
                outline = stack.enter_context(copy.result())
                if bbolt.compacted_revision(outline) <= revision:
                    usable[member.id] = outline
            except bbolt.FormatError:  # noqa: PERF203
                result[member.id] = None
            except (errors.EtcdError, OSError) as error:
                log.warning("Cannot hash the data of %s: %s", member.name, error)
        oldest = max(map(bbolt.compacted_revision, usable.values()), default=1)
        compacted = oldest if oldest > 1 else -1  # as etcd reports a store that was not compacted
        for member_id, outline in usable.items():
            result[member_id] = None
            with contextlib.suppress(bbolt.FormatError):
                hashed = kv_hash.compute_hash(outline, revision, compacted)
                result[member_id] = HashKV(hashed, compacted, revision)
    return result


def _copy(client: Client, endpoint: str, timeout: float) -> Outline:
    with (
        client.transport.channel(endpoint) as channel,
        contextlib.closing(
            snapshot_stream.read(channel, timeout, snapshot_stream.limit_rate(READ_RATE))
        ) as stream,
    ):
        return Outline(stream, kv_hash.summarize)
