"""The planner's output: one frozen record for each effect that a hook can execute.

Every step is idempotent. A hook can die before, during or after any step, and the next hook plans
again from what it observes.
"""

from __future__ import annotations

import math
from typing import ClassVar

import msgspec

from cluster.model.generation import Generation
from cluster.model.role_record import Promotion, RoleRecord
from cluster.model.rotation_record import RotationStage
from cluster.model.unit_record import RebootFailure, ReleaseOffer
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Alarm, RebootRequest


class Step(msgspec.Struct, frozen=True):
    """Base class of all steps.

    Attributes:
        ends_hook: the hook ends after this step. The step writes to a databag, and Juju stores
            that only when the hook succeeds, so nothing may act on it earlier.
        needs_etcd: the step cannot run before etcd is installed.
        final: the step cannot be undone. Just before executing such a step, the reconcile loop
            observes and plans again, and skips the step if the new plan does not include it.
        starts_data: the step installs the data of the committed generation, or starts etcd on it.
            A running hook does not see changes to the leader's `Generation` record. So a hook that
            has been running for a long time leaves such a step to the next hook.
    """

    ends_hook: ClassVar[bool] = False
    needs_etcd: ClassVar[bool] = True
    final: ClassVar[bool] = False
    starts_data: ClassVar[bool] = False


type Steps = tuple[Step, ...]


class _Publish(Step, frozen=True):
    """Base class of the steps that only write to a databag or a Juju secret."""

    ends_hook: ClassVar[bool] = True
    needs_etcd: ClassVar[bool] = False


class Propose(_Publish, frozen=True):
    """Leader: publish a proposed restore or recovery, or withdraw it if `proposal` is None."""

    proposal: Generation | None
    reason: str = ""


class Commit(_Publish, frozen=True):
    """Leader: publish `Generation` as the cluster that all units must now run.

    If the published proposal has the same token, it is cleared.
    """

    generation: Generation


class ConfirmPromotion(Commit, frozen=True):
    """Leader: order the primary to stop, and then commit. Fail if another standby came first."""

    promotion: Promotion


class RecordRole(_Publish, frozen=True):
    """Leader: publish a change of the application's role."""

    record: RoleRecord


class Fence(Step, frozen=True):
    """Stop etcd, and keep it from starting, because of the promotion order with this label."""

    order: str


class Unfence(Step, frozen=True):
    """Let etcd start again. This step does not start it."""


class Prepare(Step, frozen=True):
    """Build `prepared/<token>/` from the proposal's source. The running cluster is not touched.

    Client access to the prepared data stays blocked until `Open`.
    """

    proposal: Generation


class StageStart(Step, frozen=True):
    """Prepare configuration and certificate for the next start, while the old etcd still serves.

    A failure is ignored, because it must not keep the old etcd running.
    """


class Discard(Step, frozen=True):
    """Delete `prepared/<token>/` of a withdrawn proposal."""

    token: str


class Stop(Step, frozen=True):
    """Stop the local etcd and keep it stopped.

    Attributes:
        last: no other member can take over, because the cluster is shutting down or has lost
            quorum. etcd is then killed after a short wait, because it may never finish a graceful
            stop.
    """

    last: bool = False


class SetAside(Step, frozen=True):
    """Move `current/` into `kept/`, after etcd has stopped. Nothing is deleted."""

    reason: str


class Adopt(Step, frozen=True):
    """Rename `prepared/<token>/` to `current/`, which must not exist.

    etcd will reject all clients when it starts on this data, until the `Open` step.
    """

    starts_data: ClassVar[bool] = True
    token: str


class PutBack(Step, frozen=True):
    """Rename the retained data with this token to `current/`, which must not exist."""

    starts_data: ClassVar[bool] = True
    token: str


class Bootstrap(Step, frozen=True):
    """Create an empty `current/` and start etcd as an initial member of a new cluster."""

    starts_data: ClassVar[bool] = True
    generation: Generation


class Join(Step, frozen=True):
    """Create an empty `current/` and start etcd as a new member of the existing cluster."""

    starts_data: ClassVar[bool] = True
    generation: Generation
    initial_cluster: str


class CatchUp(Step, frozen=True):
    """Promote this unit's learner as soon as etcd allows, and wait briefly until it serves.

    The learner must first publish its name. If its machine were lost before that, nothing would
    show that the voter belonged to a unit, and it would never be removed.

    If the learner is not visibly connected to and from every voter, it is left to `Promote`.
    `size` is the bytes that the learner must receive, for the progress report; 0 if unknown.
    """

    peer_url: str
    size: int = 0


class Start(Step, frozen=True):
    """Start etcd on the data in `current/`. The member's identity comes from its WAL.

    Attributes:
        compare: run etcd's initial corruption check against its peers. This is off when all
            initial members start the same restored data, because each would wait for the others.
    """

    starts_data: ClassVar[bool] = True
    compare: bool = True


class Restart(Step, frozen=True):
    """Restart etcd to apply what it reads only at start-up.

    The step is `final` because the restart lock may have moved since the last observation.

    Attributes:
        release: the release to run from now on, "" to keep the current one.
        hung: kill etcd, because a hung process may never finish a graceful stop.
    """

    final: ClassVar[bool] = True
    release: str = ""
    hung: bool = False


class StopKeeper(Step, frozen=True):
    """Stop the keeper, which uploads the last changes and leaves its duties to another unit.

    Unless `Reboot` follows, the same hook starts the keeper again.
    """


class Reboot(Step, frozen=True):
    """Stop etcd, and have Juju reboot the machine after this hook. The restart lock stays held.

    With etcd stopped, every unit knows that the member is away. If the machine stays up, systemd
    starts etcd again, and the unit reports `RebootObstacle.NOT_REBOOTED`.
    """

    ends_hook: ClassVar[bool] = True
    final: ClassVar[bool] = True


class EndReboots(Step, frozen=True):
    """Publish that this unit ends the round of reboots. No further machine reboots."""

    needs_etcd: ClassVar[bool] = False
    failure: RebootFailure


class RecordReboots(_Publish, frozen=True):
    """Leader: publish the request for reboots, with the boots that units have since reported."""

    request: RebootRequest


class ReleaseLock(Step, frozen=True):
    """Release the restart lock without a restart, or after a reboot."""


class AddLearner(Step, frozen=True):
    """Add this unit's peer URL to the cluster as a learner."""

    peer_url: str


class Promote(Step, frozen=True):
    """Promote a learner to a voter. etcd rejects this until the learner is in sync."""

    member_id: int


class RemoveMember(Step, frozen=True):
    """Remove a member from the cluster."""

    final: ClassVar[bool] = True
    member_id: int


class UpdateMember(Step, frozen=True):
    """Register this member's new peer URL. A restart follows."""

    member_id: int
    peer_url: str


class MoveLeader(Step, frozen=True):
    """Transfer raft leadership from this member to another voter."""

    to: int


class YieldLeadership(Step, frozen=True):
    """Try briefly to move raft leadership from this stalled member. A failure is ignored."""

    to: int


class Open(Step, frozen=True):
    """Let clients reach this unit's restored data.

    A restored etcd first rejects every connection, and can be opened without a restart. But if the
    `EndHold` step has since restarted etcd to accept only the charm, this step restarts it again.
    """


class EndHold(Step, frozen=True):
    """Restart a restored etcd that rejects everyone, so that it accepts only the charm."""


class Compare(Step, frozen=True):
    """Compare data hashes, and arm CORRUPT on each member that differs from the majority."""


class Arm(Step, frozen=True):
    """Arm an alarm. A CORRUPT alarm blocks all writes."""

    alarm: Alarm


class Disarm(Step, frozen=True):
    """Disarm one alarm."""

    alarm: Alarm


class Finish(Step, frozen=True):
    """Delete or move the old data after a confirmed restore or recovery, as the operator asked."""

    generation: Generation


class ScheduleReconcile(Step, frozen=True):
    """Run the charm again without waiting for `update-status`.

    The delay grows while hooks are slow and nothing changes, up to `within` seconds.
    """

    needs_etcd: ClassVar[bool] = False
    seconds: float
    within: float = math.inf


class Grant(_Publish, frozen=True):
    """Leader: grant the restart lock to a unit, or to none if `unit` is ""."""

    unit: str
    number: int


class Rotate(_Publish, frozen=True):
    """Leader: start a CA rotation or advance it to the next stage.

    Attributes:
        domain: which CA is rotated: `peer` or `client`.
        done: the stage that has finished, None to start a rotation.
        again: restart the timer of the stage in `done` instead of advancing to the next stage.
    """

    domain: str
    done: RotationStage | None = None
    again: bool = False


class RenewCAs(_Publish, frozen=True):
    """Leader: extend the validity of the CAs that are due. Their keys and names stay."""


class Fail(_Publish, frozen=True):
    """Publish that this unit could not prepare or start the new cluster with this token."""

    token: str
    reason: str


class RecordUpgrade(_Publish, frozen=True):
    """Leader: publish the upgrade record."""

    record: Upgrade


class EnableDowngrade(Step, frozen=True):
    """Leader: have etcd convert its data for an earlier minor version, such as `3.5.0`."""

    ends_hook: ClassVar[bool] = True
    version: str


class CancelDowngrade(Step, frozen=True):
    """Leader: cancel etcd's downgrade, so that it writes data for its own version again."""


class DryRun(Step, frozen=True):
    """Run the new release on a copy of this unit's data, and publish the result."""

    ends_hook: ClassVar[bool] = True
    record: Upgrade


class SwitchBack(Step, frozen=True):
    """Start the previous etcd release on the same data, and publish why the new one failed.

    `number` identifies the upgrade, and `release` is the previous release.
    """

    number: int
    release: str
    reason: str


class Switch(Step, frozen=True):
    """Select the release for etcd's next start. etcd must not be running."""

    release: str


class RequestRelease(Step, frozen=True):
    """Publish that this joining unit needs a copy of the etcd release that the members run."""

    release: str


class FetchRelease(Step, frozen=True):
    """Download an etcd release from any unit that offers it, and select it for the next start."""

    offers: tuple[ReleaseOffer, ...]


class ServeRelease(Step, frozen=True):
    """Serve this unit's release to the other units, and publish the URL."""

    release: str


class StopServingRelease(Step, frozen=True):
    """Stop serving a release to the other units."""
