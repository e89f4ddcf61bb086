"""What `plan` may ask for: one small frozen dataclass per effect, named from etcd's vocabulary.

Every step is idempotent: a hook can die before, in or after any of them, and the next one plans
again from what it then sees.
"""

from __future__ import annotations

import dataclasses
import math
from typing import ClassVar

from cluster.model.generation import Generation
from cluster.model.rotation_record import Stage
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Alarm, Loan


@dataclasses.dataclass(frozen=True)
class Step:
    """Base of all steps.

    Attributes:
        ends_hook: what it wrote into a databag must be flushed before anybody acts on it, so the
            caller ends the hook here: a record that a crash can still take back is no record.
        needs_etcd: it cannot be done before etcd is installed.
        final: nothing takes it back, so that the caller looks at Juju and at etcd once more right
            before it, and leaves it when it is not planned any more.
        by_record: it brings data to life that the record names. Juju hands a hook the same record
            all along, so that the caller leaves this to the next hook once that may be replaced.
    """

    ends_hook: ClassVar[bool] = False
    needs_etcd: ClassVar[bool] = True
    final: ClassVar[bool] = False
    by_record: ClassVar[bool] = False


@dataclasses.dataclass(frozen=True)
class Propose(Step):
    """Leader: write `proposal`, to be prepared by every founder; None withdraws it."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    proposal: Generation | None
    reason: str = ""


@dataclasses.dataclass(frozen=True)
class Commit(Step):
    """Leader: write `generation` (and drop `proposal` when it is the one committed)."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    generation: Generation


@dataclasses.dataclass(frozen=True)
class Prepare(Step):
    """Build `prepared/<token>/` from the proposal's source. The running cluster is not touched.

    What is built is closed: no client reaches it until `Open`.
    """

    proposal: Generation


@dataclasses.dataclass(frozen=True)
class Discard(Step):
    """Remove `prepared/<token>/` of a proposal that was withdrawn."""

    token: str


@dataclasses.dataclass(frozen=True)
class Stop(Step):
    """Stop the local etcd and keep it stopped.

    Attributes:
        last: no other member can take over, because the cluster ends or has lost its quorum.
            etcd is then killed after a second: without quorum it may never finish shutting down.
    """

    last: bool = False


@dataclasses.dataclass(frozen=True)
class SetAside(Step):
    """Rename `current/` to `kept/...`: etcd is stopped first. Nothing is deleted."""

    reason: str


@dataclasses.dataclass(frozen=True)
class Adopt(Step):
    """Rename `prepared/<token>/` to `current/`; there is no `current/`."""

    by_record: ClassVar[bool] = True
    token: str


@dataclasses.dataclass(frozen=True)
class PutBack(Step):
    """Rename the kept data of `token` to `current/`; there is no `current/`."""

    by_record: ClassVar[bool] = True
    token: str


@dataclasses.dataclass(frozen=True)
class Bootstrap(Step):
    """Stamp an empty `current/` and start etcd `new` with the generation's initial cluster."""

    by_record: ClassVar[bool] = True
    generation: Generation


@dataclasses.dataclass(frozen=True)
class Join(Step):
    """Stamp an empty `current/` and start etcd `existing` with exactly this initial cluster."""

    by_record: ClassVar[bool] = True
    generation: Generation
    initial_cluster: str


@dataclasses.dataclass(frozen=True)
class CatchUp(Step):
    """Promote this unit's learner as soon as etcd agrees, and wait until it serves, in bounds."""

    peer_url: str


@dataclasses.dataclass(frozen=True)
class Start(Step):
    """Start etcd on the `current/` data it has (its WAL says who it is).

    Attributes:
        compare: let etcd compare its keys with those of its peers before it serves. Not where
            all founders start the same restored data now, and each would wait for the others.
    """

    by_record: ClassVar[bool] = True
    compare: bool = True


@dataclasses.dataclass(frozen=True)
class Restart(Step):
    """Restart etcd for what it reads only at its start, leadership moved away first.

    Its turn may have passed to another unit since the round's look.

    Attributes:
        release: what it is to run from then on, "" for what it runs.
        hung: kill etcd, because a hung process may never finish a graceful stop.
    """

    final: ClassVar[bool] = True
    release: str = ""
    hung: bool = False


@dataclasses.dataclass(frozen=True)
class EndTurn(Step):
    """This unit has nothing to restart for any more: the next one may have the turn."""


@dataclasses.dataclass(frozen=True)
class AddLearner(Step):
    """`member add --learner` for this unit's peer URL."""

    peer_url: str


@dataclasses.dataclass(frozen=True)
class Promote(Step):
    """`member promote`, refused by etcd until the learner is in sync."""

    member_id: int


@dataclasses.dataclass(frozen=True)
class RemoveMember(Step):
    """`member remove`."""

    final: ClassVar[bool] = True
    member_id: int


@dataclasses.dataclass(frozen=True)
class UpdateMember(Step):
    """`member update`: this member's peer URL changed; the restart comes after."""

    member_id: int
    peer_url: str


@dataclasses.dataclass(frozen=True)
class MoveLeader(Step):
    """Hand raft leadership from this member to another voter."""

    to: int


@dataclasses.dataclass(frozen=True)
class YieldLeadership(Step):
    """Try briefly to move raft leadership from this stalled member. A failure is ignored."""

    to: int


@dataclasses.dataclass(frozen=True)
class Open(Step):
    """Let clients reach this unit's restored data: etcd starts anew and believes them."""


@dataclasses.dataclass(frozen=True)
class Compare(Step):
    """Members hold different keys: arm the CORRUPT alarm of those that no majority agrees with."""


@dataclasses.dataclass(frozen=True)
class Arm(Step):
    """Raise an alarm: with CORRUPT nobody can write."""

    alarm: Alarm


@dataclasses.dataclass(frozen=True)
class Disarm(Step):
    """`alarm disarm` of one alarm."""

    alarm: Alarm


@dataclasses.dataclass(frozen=True)
class Finish(Step):
    """After confirmation: drop or move the replaced data as asked."""

    generation: Generation


@dataclasses.dataclass(frozen=True)
class Wake(Step):
    """Run the charm again without waiting for Juju's tick.

    Attributes:
        seconds: after so many, or later while hooks are long and nothing moves.
        within: no later than this.
    """

    needs_etcd: ClassVar[bool] = False
    seconds: float
    within: float = math.inf


@dataclasses.dataclass(frozen=True)
class Grant(Step):
    """Leader: write `turn`: this unit, and no other, may restart etcd now."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    unit: str
    number: int


@dataclasses.dataclass(frozen=True)
class Rotate(Step):
    """Leader: write that an authority's rotation begins, or goes on.

    Attributes:
        domain: `peer` or `client`.
        done: the stage that is over, None where the rotation begins.
        again: that stage is not over, and begins again now.
    """

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    domain: str
    done: Stage | None = None
    again: bool = False


@dataclasses.dataclass(frozen=True)
class Fail(Step):
    """Publish this unit's `failure` of the proposal or founding with this token."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    token: str
    reason: str


@dataclasses.dataclass(frozen=True)
class RecordUpgrade(Step):
    """Leader: write how far an upgrade is."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False
    record: Upgrade


@dataclasses.dataclass(frozen=True)
class Lower(Step):
    """Leader: have etcd write its stores as an earlier minor version reads them, `3.5.0`."""

    ends_hook: ClassVar[bool] = True
    version: str


@dataclasses.dataclass(frozen=True)
class CancelLower(Step):
    """Leader: have etcd write its stores as its own version does again."""


@dataclasses.dataclass(frozen=True)
class Rehearse(Step):
    """Run the new release on a copy of this unit's data, and tell whether that works."""

    ends_hook: ClassVar[bool] = True
    record: Upgrade


@dataclasses.dataclass(frozen=True)
class SwitchBack(Step):
    """Start this unit's data with the release of before, and tell why.

    Attributes:
        number: of the upgrade.
        release: what ran before.
        reason: why the new one cannot be used here, one sentence.
    """

    number: int
    release: str
    reason: str


@dataclasses.dataclass(frozen=True)
class Switch(Step):
    """Have etcd's next start run another release: it does not run, and has no data here."""

    release: str


@dataclasses.dataclass(frozen=True)
class AskFor(Step):
    """Publish that this unit needs a release from the members that run it."""

    release: str


@dataclasses.dataclass(frozen=True)
class Borrow(Step):
    """Fetch one release from any of these, and have etcd's next start run it; no data is here."""

    loans: tuple[Loan, ...]


@dataclasses.dataclass(frozen=True)
class Lend(Step):
    """Serve the release that runs here to the other units, and publish where."""

    release: str


@dataclasses.dataclass(frozen=True)
class EndLoan(Step):
    """Serve no release any more."""
