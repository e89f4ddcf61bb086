"""The record of an authority's rotation, which Juju's leader commits before anybody acts on it.

The cluster has two authorities of its own, each a domain: `peer` and `client`. An authority is
called by its mark, the beginning of its certificate's SHA-256.
"""

from __future__ import annotations

import dataclasses
import enum

PEER, CLIENT = "peer", "client"
DOMAINS = (PEER, CLIENT)
_MARK = 16  # characters


class Stage(enum.Enum):
    """How far a rotation is."""

    TRUST = "trust"  # members restart in turns, to believe the new authority beside the old one
    LEARN = "learn"  # clients get certificates of the new one, and members show those of the old
    SHOW = "show"  # members show certificates of the new one, and believe both
    FORGET = "forget"  # members restart in turns, to believe the new one alone


ORDER = {
    PEER: (Stage.TRUST, Stage.SHOW, Stage.FORGET),
    CLIENT: (Stage.TRUST, Stage.LEARN, Stage.SHOW, Stage.FORGET),
}
"""The stages of each domain: nobody outside of the cluster knows the peers' authority."""


@dataclasses.dataclass(frozen=True)
class Rotation:
    """One authority takes over from another.

    Attributes:
        domain: `peer` or `client`.
        old: mark of the authority that goes.
        new: mark of the one that comes.
        stage: how far it is.
        since: when that stage began, Unix seconds.
    """

    domain: str
    old: str
    new: str
    stage: Stage = Stage.TRUST
    since: float = 0.0

    def followed(self, now: float) -> Rotation | None:
        """The same in its next stage, None where this is the last one."""
        order = ORDER[self.domain]
        after = order[order.index(self.stage) + 1 :]
        return dataclasses.replace(self, stage=after[0], since=now) if after else None


def mark(fingerprint: str) -> str:
    """What an authority is called, from the SHA-256 of its certificate."""
    return fingerprint[:_MARK]
