"""Finds the leases that a rebuilt snapshot lacks, and chooses their TTLs.

A change carries only the ID of its key's lease. The TTL is in the snapshot if the lease existed
when the snapshot was taken, and otherwise in a segment's header. If neither has it, it must be
guessed, because a key whose lease has no record would never expire.

All lease IDs here are unsigned.
"""

from __future__ import annotations

import collections
import sys
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from msgspec import structs

from etcd import proto
from etcd.changelog import events, segment
from machine import untrusted
from values import durations

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Container, Iterable

    from etcd.storage import bbolt

UNKNOWN_TTL = 3600
"""Seconds for a lease of which nothing is known. It gives the operator time to save the keys."""
ENDED_TTL = 60
"""Seconds for a lease that had already ended when its key was archived, such as a short lock's."""
_EXAMPLES = 3  # keys that a warning names


class Put(NamedTuple):
    """The last write of a key that has a lease."""

    lease: int
    revision: int


class LeasedKeys(dict[bytes, Put]):
    """The live keys that have a lease."""

    @classmethod
    def read(cls, file: bbolt.File, until: int = sys.maxsize) -> LeasedKeys:
        """Return the leased keys of a database, as they were at the revision `until`."""
        found = cls()
        for key, row in file.items(file.bucket(b"key")):
            if (revision := int.from_bytes(key[:8], "big")) > until:
                break
            found.apply(revision, row)
        return found

    def apply(self, revision: int, row: bytes) -> None:
        """Apply a change, given as a database row."""
        if lease := events.lease_of(row):
            self[events.key_of(row)] = Put(lease, revision)
        elif self:
            self.pop(events.key_of(row), None)

    def without(self, leases: Container[int]) -> LeasedKeys:
        """Return the keys that have none of these leases."""
        return LeasedKeys({key: put for key, put in self.items() if put.lease not in leases})


class ArchivedLeases(msgspec.Struct, frozen=True):
    """The TTLs in some segments, and the leases that had ended before their TTL could be read."""

    ttls: dict[int, int] = msgspec.field(default_factory=dict[int, int])
    ended: set[int] = msgspec.field(default_factory=set[int])

    @classmethod
    def from_headers(cls, headers: Iterable[segment.Header]) -> ArchivedLeases:
        """Merge the headers of segments, which must be ordered by revision."""
        found = cls()
        for header in headers:
            found.ttls.update((int(lease, 16), ttl) for lease, ttl in header.leases.items())
            found.ended.update(int(lease, 16) for lease in header.ended_leases)
        return found

    def choose_ttl(self, lease: int) -> int:
        """Return a lease's real TTL in seconds, or else a guess."""
        return self.ttls.get(lease, ENDED_TTL if lease in self.ended else UNKNOWN_TTL)

    def describe_guesses(self, keys: LeasedKeys) -> str:
        """Return a warning about the keys that get a guessed TTL, or "" if there are none."""
        by_ttl = collections.defaultdict[int, list[bytes]](list)
        for key, put in keys.without(self.ttls).items():
            by_ttl[self.choose_ttl(put.lease)].append(key)
        if not by_ttl:
            return ""
        groups = ". ".join(_describe_group(ttl, by_ttl[ttl]) for ttl in sorted(by_ttl))
        return (
            f"WARNING: the TTL of some leases was not recorded. {groups}. To keep such a key, "
            "write it again or renew its lease before then. To release a lock sooner, delete "
            "its key"
        )


def read_ttls(file: bbolt.File) -> dict[int, int]:
    """Return the granted TTL in seconds of each lease in a database."""
    return {
        int.from_bytes(lease, "big"): proto.parse(proto.Lease, record).TTL
        for lease, record in file.items(file.bucket(b"lease"))
    }


def find_unrecorded(path: pathlib.Path) -> set[int]:
    """Return the leases that a segment's keys have and its header omits.

    Errors are as for `segment.read`.
    """
    header = segment.read_header_at(path)
    if header.has_all_ttls:
        return set()
    recorded = ArchivedLeases.from_headers([header])
    used = {change.lease for record in segment.read(path) for change in record.changes}
    return used - {0, *recorded.ttls, *recorded.ended}


def add_to_header(header: segment.Header, ttls: dict[int, int], *, more: bool) -> segment.Header:
    """Return a header with these TTLs, of which 0 stands for a lease that has ended.

    `more` says that the segment's keys may have further leases.
    """
    return structs.replace(
        header,
        leases={f"{lease:x}": ttl for lease, ttl in ttls.items() if ttl},
        ended_leases=tuple(f"{lease:x}" for lease, ttl in ttls.items() if not ttl),
        has_all_ttls=not more and all(ttls.values()),
    )


def _describe_group(ttl: int, keys: list[bytes]) -> str:
    names = [
        untrusted.printable(key.decode(errors="replace"), 80) for key in sorted(keys)[:_EXAMPLES]
    ]
    names += ["..."] * (len(keys) > _EXAMPLES)
    subject = "1 key expires" if len(keys) == 1 else f"{len(keys)} keys expire"
    minutes = ttl // durations.MINUTE
    return f"{subject} {minutes} min after the restored cluster starts ({', '.join(names)})"
