"""Hash the keys of serving members without blocking them.

etcd's own HashKV stops a member's writes until it has read every key. A snapshot does not. So
each member sends a rate-limited snapshot, and this module computes the same hash from that copy.
"""

from __future__ import annotations

import collections
import concurrent.futures
import contextlib
import functools
import math
from typing import TYPE_CHECKING

import msgspec

import errors
from etcd.changelog import kv_hash
from etcd.client import snapshot_pace, snapshot_stream
from etcd.client.comparison import HashKV
from etcd.storage import bbolt, outline
from etcd.storage.outline import Outline
from etcd.storage.snapshot_hash import SnapshotHasher
from machine import waiting

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence

    from cluster.model.view import Member
    from etcd.client.api import Client

READ_RATE = 32 << 20
"""Bytes per second from each member. A member cannot reuse its free pages during a snapshot."""
_TIMEOUT = 60.0  # seconds, in addition to the time to read the databases
# Bytes per second from all members together that the timeout assumes. The keeper has a low
# priority, so a busy etcd limits it far more than a slow disk does.
_SLOW_RATE = 2 << 20
_CHUNK = 64 << 10  # bytes


class Staged(msgspec.Struct, frozen=True):
    """A snapshot that a backup has begun to read. Its member need not send another copy.

    Attributes:
        path: where the file appears when it is complete.
        timeout: the seconds to wait for that.
        rate: the bytes per second at which the other members are read meanwhile.
    """

    path: pathlib.Path
    timeout: float
    rate: float = READ_RATE

    def read_revision(self) -> int:
        """Wait for the file, and return its revision."""
        waiting.wait_until(self.path.exists, self.timeout)
        with bbolt.File(self.path) as file:
            return bbolt.revision(file)


def estimate_timeout(members: Sequence[Member]) -> float:
    """Return the seconds that copying these members may take on slow machines."""
    return _TIMEOUT + sum(member.size for member in members) / _SLOW_RATE


def hash_copies(
    client: Client,
    members: Sequence[Member],
    revision: int,
    staged: Staged | None = None,
    rate: float = 0.0,
) -> tuple[dict[int, HashKV | None], list[str]]:
    """Return the members' hashes by member ID, and a message for each member that is left out.

    All members must have applied `revision`. `staged` is a copy of the first member, and its
    revision is used instead. `rate` replaces `READ_RATE`.

    The hashes are comparable: they leave out the history that any of the members has compacted,
    and do not depend on etcd's version. The copies start together, so that a compaction cannot
    pass the revision while one member waits for another.

    The hash is None if the pages of the member's database are damaged. A member is left out if it
    could not be copied intact, or has compacted the revision.
    """
    timeout = estimate_timeout(members)
    rate = staged.rate if staged else rate or READ_RATE
    result: dict[int, HashKV | None] = {}
    usable: dict[Member, Outline] = {}
    problems: list[str] = []

    @contextlib.contextmanager
    def recording_errors(member: Member) -> Generator[None]:
        try:
            yield
        except bbolt.FormatError:
            result[member.id] = None
        except (errors.EtcdError, OSError) as error:
            cause = error.strerror if isinstance(error, OSError) else error
            problems.append(f"cannot hash {member.name}: {cause}")

    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor() as pool:
        copies: dict[Member, Callable[[], Outline]] = {
            m: pool.submit(_copy, client, m.client_urls[0], timeout, rate).result
            for m in (members[1:] if staged else members)
        }
        if staged:  # The file comes last, because reading it would slow the members' snapshots.
            copies[members[0]] = functools.partial(_read_file, staged.path)
            revision = staged.read_revision()
        for member, copy in copies.items():
            with recording_errors(member):
                tree = stack.enter_context(copy())
                if bbolt.compacted_revision(tree) <= revision:
                    usable[member] = tree
                else:
                    problems.append(f"{member.name} has compacted revision {revision}")
        oldest = max(map(bbolt.compacted_revision, usable.values()), default=1)
        compacted = oldest if oldest > 1 else -1  # as etcd reports a store that was not compacted
        for member, tree in usable.items():
            with recording_errors(member):
                hashed = kv_hash.compute_hash(tree, revision, compacted, outline.FOLDER)
                result[member.id] = HashKV(hashed, compacted, revision)
    return result, problems


def _copy(client: Client, endpoint: str, timeout: float, rate: float) -> Outline:
    pacer = snapshot_pace.Pacer(client, endpoint, rate)
    with (
        client.transport.snapshot_channel(endpoint, unlimited=math.isinf(rate)) as channel,
        contextlib.closing(snapshot_stream.read(channel, timeout, pacer.advance)) as stream,
    ):
        return _read_checked(stream)


def _read_file(path: pathlib.Path) -> Outline:
    with path.open("rb") as file:
        return _read_checked(iter(lambda: file.read(_CHUNK), b""))


def _read_checked(stream: Iterable[bytes | memoryview]) -> Outline:
    """Return the outline of a snapshot.

    Raises:
        errors.BadHashError: the copy was damaged after the member sent it, so it says nothing
            about the member's data.
        bbolt.FormatError: the member's database is damaged.
    """

    def read() -> Iterator[bytes | memoryview]:
        hasher = SnapshotHasher()
        for piece in stream:
            hasher.update(piece)
            yield piece
        if not hasher.trailer_matches:
            raise errors.BadHashError("the copy of its database does not match its own hash")

    pieces = read()
    try:
        return Outline(pieces, kv_hash.summarize_page)
    except bbolt.FormatError:
        collections.deque(pieces, maxlen=0)  # The hash comes last.
        raise
