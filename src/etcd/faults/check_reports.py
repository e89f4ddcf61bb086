"""The keeper's report on when this unit's member must next be compared with the others.

While that check is overdue, the keeper also holds a lease whose ID derives from the member's. So
`health` can name the member on every unit. Unlike a key, a lease adds no revision.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from etcd.client.comparison import HashKV
from machine import codec, files, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    from etcd.client.api import Client

_TTL = 3600  # seconds; the keeper does not renew the lease during a comparison


class AgreedHash(msgspec.Struct, frozen=True):
    """A hash that a majority of a cluster had, and the Unix time at which it was computed."""

    cluster_id: int
    hash: HashKV
    at: float


class CheckReport(msgspec.Struct, frozen=True):
    """The state of the periodic check of this unit's member.

    Attributes:
        deadline: the Unix time from which the check is overdue, or 0 if none is needed.
        problem: why the last attempt reached no conclusion, or "".
        agreed: the result of the last check that confirmed the member.
    """

    deadline: float = 0.0
    problem: str = ""
    agreed: AgreedHash | None = None

    def overdue(self, now: float) -> float:
        """Return the seconds by which the check is overdue at a Unix time, or 0."""
        return max(now - self.deadline, 0.0) if self.deadline else 0.0

    @property
    def cause(self) -> str:
        """Why the check is overdue."""
        return self.problem or "etcd-keeper has not finished a comparison"


FORMS = {"compact_revision": codec.Form(minimum=-1), "problem": codec.Form(sanitize=True)}
"""The limits for records with a hash, whose compact revision is -1 before the first compaction."""
FILE = StateFile(
    files.MEMORY / "data-check.json",
    state_file.record(codec.Codec(CheckReport, FORMS)),
    default=CheckReport(),
)


def write(report: CheckReport) -> None:
    """Store a report. A failure is ignored, because it must not stop the checks."""
    with contextlib.suppress(OSError):
        FILE.write(report)


def announce(client: Client, member_id: int, *, overdue: bool) -> None:
    """Show the other units whether a member's check is overdue.

    Raises:
        errors.EtcdError: etcd did not respond, or an alarm prevents new leases.
    """
    lease = _lease_of(member_id)
    announced = is_announced(client, member_id)
    if overdue and announced:
        client.keep_alive(lease)
    elif overdue:
        client.grant(_TTL, lease)
    elif announced:
        client.revoke(lease)


def is_announced(client: Client, member_id: int) -> bool:
    """Return whether a member's keeper says that its check is overdue."""
    return bool(client.granted_ttl(_lease_of(member_id)))


def _lease_of(member_id: int) -> int:
    return (member_id ^ int.from_bytes(b"overdue", "big")) >> 1  # Lease IDs have 63 bits.
