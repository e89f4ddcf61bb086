"""The record of a CA rotation. The Juju leader publishes it before any unit acts on it.

The cluster has two CAs of its own, the peer CA and the client CA. A record's `domain` says which
of them is rotated. A CA is identified by its short fingerprint: the start of its certificate's
SHA-256.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable

import msgspec
from msgspec import structs

PEER, CLIENT = "peer", "client"
DOMAINS = (PEER, CLIENT)
_MARK = 16  # characters


class RotationStage(enum.Enum):
    """The stage of a rotation. The values are stored."""

    TRUST = "trust"  # members restart one by one to trust both CAs
    MIGRATE_CLIENTS = "learn"  # clients get new certificates; members still present old ones
    PRESENT = "show"  # members present certificates from the new CA, and trust both
    FORGET = "forget"  # members restart one by one to trust only the new CA


ORDER = {
    PEER: (RotationStage.TRUST, RotationStage.PRESENT, RotationStage.FORGET),
    CLIENT: (
        RotationStage.TRUST,
        RotationStage.MIGRATE_CLIENTS,
        RotationStage.PRESENT,
        RotationStage.FORGET,
    ),
}
"""The stages of each domain. The peer CA has no clients to migrate: only members use it."""


class Rotation(msgspec.Struct, frozen=True):
    """The replacement of one CA by another.

    `domain` is `peer` or `client`. `old` and `new` are the short fingerprints of the CAs. The
    stage began at the Unix time `since`.
    """

    domain: str
    old: str
    new: str
    stage: RotationStage = RotationStage.TRUST
    since: float = 0.0

    def next_stage(self, now: float) -> Rotation | None:
        """Return this rotation in its next stage, or None after the last stage."""
        order = ORDER[self.domain]
        after = order[order.index(self.stage) + 1 :]
        return structs.replace(self, stage=after[0], since=now) if after else None


def short_fingerprint(fingerprint: str) -> str:
    """Return the identifier of a CA, given the SHA-256 of its certificate."""
    return fingerprint[:_MARK]


class Overlap(msgspec.Struct, frozen=True):
    """What decides when an overlap ends.

    Attributes:
        lasts: the `authority-overlap` option, in seconds.
        ended: when `finish-rotation` last ran, in Unix seconds; 0 for never.
        unconfirmed: the IDs of the cross-model `etcd-client` relations whose application has not
            confirmed the charm's latest answer. Time alone does not end an overlap that such an
            application may depend on.
    """

    lasts: float = 86400.0
    ended: float = 0.0
    unconfirmed: tuple[int, ...] = ()

    def is_over(self, since: float, now: float) -> bool:
        """Return whether a CA that was replaced at `since` may be dropped. Times are Unix seconds.

        `finish-rotation` ends only the overlaps that had begun when it ran.
        """
        return now >= since + self.lasts or since <= self.ended

    def awaits_confirmation(self, since: float) -> bool:
        """Return whether an application holds up the overlap that began at the time `since`."""
        return bool(self.unconfirmed) and since > self.ended


def describe_unconfirmed(relations: Iterable[int], change: str, finish_command: str) -> str:
    """Return the status note that names the relations that have not confirmed a change."""
    names = ", ".join(f"etcd-client:{each}" for each in relations)
    return (
        f"waiting for the application on {names}, in another model, to confirm {change}. "
        f"To stop waiting, run {finish_command}"
    )
