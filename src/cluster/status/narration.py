"""The sentence that `juju debug-log` shows for each step: what the charm does, and why."""

from __future__ import annotations

from msgspec import structs

from cluster.analysis import wording
from cluster.model import steps
from cluster.model.generation import Generation, Source
from cluster.model.view import View

_CLUSTERS = {
    Source.NEW: "the new cluster",
    Source.BACKUP: "the restored cluster",
    Source.SURVIVOR: "the recovered cluster",
    Source.PREVIOUS: "the cluster with its earlier data",
    Source.TAKEOVER: "the cluster that is being taken over",
}
SENTENCES: dict[type[steps.Step], str] = {
    steps.Propose: "Asking the units to prepare the data of {cluster}",
    steps.Commit: "Asking the units to run {cluster}",
    steps.ConfirmPromotion: "Ordering the primary to stop, because this standby is ready to serve",
    steps.RecordRole: "Recording a change in this application's role as a primary or standby",
    steps.Fence: "Stopping etcd, because a standby was promoted: {step.order}",
    steps.Unfence: "Allowing etcd to start again, because this cluster was reinstated",
    steps.Prepare: "Preparing the data of {cluster}. The current data is unchanged",
    steps.StageStart: "",
    steps.Discard: "Deleting the data that was prepared for a cancelled restore or recovery",
    steps.Stop: "Stopping etcd",
    steps.SetAside: "Moving the current data aside, where it is kept ({step.reason})",
    steps.Adopt: "Switching to the prepared data",
    steps.PutBack: "Switching back to the earlier data",
    steps.Bootstrap: "Starting etcd as an initial member of {cluster}",
    steps.Join: "Starting etcd as a learner, to receive the cluster's data",
    steps.CatchUp: "Waiting for this learner to catch up, so that it can become a voter",
    steps.Start: "Starting etcd on this unit's data",
    steps.Restart: "Restarting etcd to apply changes that it reads only at start-up",
    steps.StopKeeper: "Stopping etcd-keeper, so that another unit takes over the backups",
    steps.Reboot: "Stopping etcd and rebooting the machine, as the `restart` action asked",
    steps.EndReboots: "Ending the round of reboots early ({step.failure.cause.value})",
    steps.RecordReboots: "Adding the units that have now reported to the round of reboots",
    steps.ReleaseLock: "Releasing the restart lock",
    steps.AddLearner: "Adding this unit to the cluster as a learner, at {step.peer_url}",
    steps.Promote: "Promoting the learner {member} to a voter",
    steps.RemoveMember: "Removing the member {member} from the cluster",
    steps.UpdateMember: "Registering this member's new address, {step.peer_url}",
    steps.MoveLeader: "Moving raft leadership to {member}, to avoid an election",
    steps.YieldLeadership: "Moving raft leadership to {member}, because this member is stalled",
    steps.Open: "Letting clients in, because the cluster is confirmed",
    steps.EndHold: "Restarting etcd so that the charm can check it. Clients stay blocked",
    steps.Compare: "Comparing the members' data, to find out which member differs",
    steps.Arm: "Raising the {step.alarm.kind} alarm",
    steps.Disarm: "Disarming the {step.alarm.kind} alarm",
    steps.Finish: "Cleaning up, because {cluster} is serving",
    steps.ScheduleReconcile: "",
    steps.Grant: "Allowing {step.unit} to restart. Units restart one at a time",
    steps.Rotate: "Continuing the rotation of the {step.domain} CA",
    steps.RenewCAs: "Extending the validity of the CAs before they expire",
    steps.Fail: "Reporting that this unit cannot start the new cluster: {step.reason}",
    steps.RecordUpgrade: "The change to etcd {step.record.to} is now: {step.record.phase.value}",
    steps.EnableDowngrade: "Converting the data for etcd {step.version}, before the downgrade",
    steps.CancelDowngrade: "Cancelling the conversion of the data for an earlier etcd",
    steps.DryRun: "Trying etcd {step.record.to} on a copy of the data",
    steps.SwitchBack: "Starting the previous etcd release again",
    steps.Switch: "Selecting etcd {step.release} for the next start",
    steps.RequestRelease: "Asking the other units for etcd {step.release}, which the members run",
    steps.FetchRelease: "Downloading the members' etcd release from another unit",
    steps.ServeRelease: "Offering etcd {step.release} to a unit that needs it",
    steps.StopServingRelease: "No longer offering an etcd release, because no unit needs it",
}
"""The usual sentence for each step, or "" if the step is of no interest to an operator."""


def describe(step: steps.Step, view: View) -> str:
    """Return the sentence for a step that was planned from `view`, or ""."""
    fields = structs.asdict(step)
    number = fields.get("member_id") or fields.get("to") or 0
    names = {each.id: wording.member_label(each) for each in view.etcd.members or ()}
    record: Generation | None = fields.get("generation") or fields.get("proposal")
    cluster = f"{_CLUSTERS[record.source]} (generation {record.number})" if record else ""
    member = names.get(number, f"{number:x}")
    return _choose_sentence(step).format(step=step, member=member, cluster=cluster)


def _choose_sentence(step: steps.Step) -> str:
    match step:
        case steps.Propose(proposal=None):
            return "Cancelling the restore or recovery: {step.reason}"
        case steps.Commit(generation=Generation(confirmed=True)) if type(step) is steps.Commit:
            return "Confirming {cluster}"
        case steps.Restart(hung=True):
            return "Killing and restarting etcd, because it is hung"
        case steps.Restart(release=release) if release:
            return "Restarting etcd to run release {step.release}"
        case steps.Grant(unit=""):
            return "Taking back the restart lock"
        case steps.Rotate(done=None):
            return "Starting a rotation of the {step.domain} CA"
        case _:
            return SENTENCES[type(step)]
