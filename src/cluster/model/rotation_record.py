"""The record of a CA rotation. The Juju leader publishes it before any unit acts on it.

The cluster has two CAs of its own, the peer CA and the client CA. A record's `domain` says which
of them is rotated. A CA is identified by its short fingerprint: the start of its certificate's
SHA-256.
"""

from __future__ import annotations

import enum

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
