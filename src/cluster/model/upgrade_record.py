"""The record of an etcd upgrade. The Juju leader publishes it before any unit acts on it.

A release is named by its version and the digest of its `etcd` binary: `3.5.16-0123456789ab`.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

import msgspec

from cluster.model import versions
from values import juju_run

if TYPE_CHECKING:
    from cluster.model.generation import Generation


class UpgradePhase(enum.Enum):
    """The phase of an upgrade. The values are stored in the databag."""

    CHECKING = "checking"  # every unit dry-runs the release on a copy of its data
    DOWNGRADING_STORAGE = "lowering"  # etcd converts its data for the older version
    ROLLING = "rolling"  # units switch to the release one at a time
    RETURNING = "rolling-back"  # the release failed on a unit, and the others switch back
    FINISHED = "finished"
    FAILED = "rolled-back"  # all units run their previous release

    @property
    def in_progress(self) -> bool:
        """Whether the upgrade still has work to do."""
        return self not in (UpgradePhase.FINISHED, UpgradePhase.FAILED)


class Upgrade(msgspec.Struct, frozen=True):
    """One upgrade or downgrade.

    Attributes:
        number: 1 for the first upgrade, then increasing.
        previous: the lowest release that units ran when it started.
        to: the target release.
        reason: why it failed.
        paused: no further unit switches until the operator resumes it.
        generation: number of the generation that it applies to. A restore ends the upgrade.
        goal: the release that further upgrades lead to when this one has succeeded, "" for none.
    """

    number: int
    previous: str
    to: str
    phase: UpgradePhase = UpgradePhase.CHECKING
    reason: str = ""
    paused: bool = False
    generation: int = 0
    goal: str = ""

    def is_running_on(self, committed: Generation | None) -> bool:
        """Return whether the upgrade has work to do, and no restore has replaced its cluster."""
        same = committed is not None and committed.number == self.generation
        return same and self.phase.in_progress

    @property
    def is_downgrade(self) -> bool:
        """Whether the target is an earlier minor version."""
        return versions.minor_of(self.to) < versions.minor_of(self.previous)

    @property
    def action(self) -> str:
        """The name of the action that starts it."""
        return "downgrade" if self.is_downgrade else "upgrade"

    def describe_wait(self, application: str) -> str:
        """Return the advice to let it finish. No other release can start until then."""
        resume = f" with {juju_run.quoted(application, 'resume-upgrade')}"
        return f"let the {self.action} finish{resume if self.paused else ''}"


def version_of(release: str) -> str:
    """Return the version in a release name, such as `3.5.16`."""
    return release.partition("-")[0]
