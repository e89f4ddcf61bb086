"""The record of an upgrade, which Juju's leader commits before anybody acts on it.

A release is called by its version and the digest of its `etcd`: `3.5.16-0123456789ab`.
"""

from __future__ import annotations

import dataclasses
import enum

from cluster.model import versions


class Phase(enum.Enum):
    """How far an upgrade is."""

    CHECKING = "checking"  # every unit tries the release on a copy of its data; nobody restarts
    LOWERING = "lowering"  # etcd writes its stores as the earlier minor version reads them
    ROLLING = "rolling"  # units switch to it, each in its turn
    RETURNING = "rolling-back"  # one could not run it: those that switched go back, in turns
    FINISHED = "finished"
    FAILED = "rolled-back"  # all run what they ran before

    @property
    def open(self) -> bool:
        """Whether anything is left to be done."""
        return self not in (Phase.FINISHED, Phase.FAILED)


@dataclasses.dataclass(frozen=True)
class Upgrade:
    """One upgrade, or one way down.

    Attributes:
        number: running number, from 1.
        before: the lowest release that units ran.
        to: the release that they are to run.
        phase: how far it is.
        reason: why it failed, one sentence.
        paused: no further unit switches until it is resumed.
        generation: number of the cluster's, which may be replaced meanwhile.
    """

    number: int
    before: str
    to: str
    phase: Phase = Phase.CHECKING
    reason: str = ""
    paused: bool = False
    generation: int = 0

    @property
    def down(self) -> bool:
        """Whether it leads to an earlier minor version."""
        return versions.minor_of(self.to) < versions.minor_of(self.before)

    @property
    def verb(self) -> str:
        """The action that begins it."""
        return "downgrade" if self.down else "upgrade"


def shown(release: str) -> str:
    """The version as people call it, `3.5.16`."""
    return release.partition("-")[0]
