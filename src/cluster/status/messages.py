"""What `juju status` says: a name and one sentence for each situation, read from the view."""

from __future__ import annotations

import datetime
import enum

from cluster.analysis import queries, quorum_loss, wording
from cluster.ca import rotation
from cluster.model import generation as generation_model
from cluster.model import versions
from cluster.model import view as view_model
from cluster.model.generation import Generation
from cluster.model.view import Service, View
from cluster.rules import alarms, bootstrap, join, leave, restore, stalls
from cluster.status import degraded, reasons
from cluster.upgrade import direct_switch, rollout

_PASSES = 6
"""Times that a survivor's database is read or written until a cluster can start from it."""


class State(enum.Enum):
    """A name for each situation of the cluster that `juju status` shows: a key of `reasons`."""

    INSTALLING = "installing"
    FOUNDING = "founding"
    AWAITING_DECISION = "held"  # an empty cluster would begin beside the backups of another
    JOINING = "joining"
    HEALTHY = "healthy"
    DEGRADED = "degraded"
    UPGRADING = "upgrading"
    RESTORING = "restoring"
    ROLLED_BACK = "rolled-back"
    QUORUM_LOST = "quorum-lost"
    RECOVERING = "recovering"
    NOT_RECOVERED = "not-recovered"  # the best disk could not be used, and a lesser one never is
    LEAVING = "leaving"
    CORRUPT = "corrupt"
    DIFFERENT = "different"  # members hold different keys, and etcd does not say whose are wrong
    CLOCK = "clock"  # the others' certificates are not valid now
    DOWN = "down"  # etcd gave up, and not because of its data
    HUNG = "hung"  # etcd serves no reads, and the charm will not restart it
    FENCED = "fenced"  # a later generation is served, and Juju has not told this unit of it yet
    STUCK = "stuck"  # a unit was added too often without becoming a voter
    CONFLICT = "conflict"  # data of several clusters, and no record of which one is ours
    DATA_LOST = "data-lost"  # no unit has the cluster's data any more

    @property
    def status(self) -> str:
        """Juju's word for it: active, waiting, maintenance or blocked."""
        return reasons.REASONS[self.value].status


Status = tuple[State, str]


def aftermath(state: State, withdrawn: str, committed: Generation | None) -> str:
    """Why the last restore or recovery did not come to be, said until the next one; else "".

    Args:
        state: the situation, whose own sentence may say it already.
        withdrawn: why the last proposal was given up, "" when it was not.
        committed: the record in force.
    """
    if state is State.NOT_RECOVERED:
        return ""
    if withdrawn:
        return f"the last restore or recovery was cancelled, nothing was changed: {withdrawn}"
    if committed is None or committed.source is not generation_model.Source.PREVIOUS:
        return ""
    return f"the last restore or recovery failed and was undone: {committed.detail.reason}"


def describe(view: View) -> Status:
    """The state and its sentence: the first question with an answer gives it."""
    for question in (
        _basics,
        _clock,
        _fenced,
        _broken,
        _replacing,
        _recovering,
        _down,
        _stalled,
        _no_quorum,
        _different,
        _joining,
    ):
        answer = question(view)
        if answer is not None:
            return answer
    return _cluster(view)


def _basics(view: View) -> Status | None:
    if view.dying:
        waits = leave.waits_for(view)
        return State.LEAVING, f"leaving the cluster; {waits}" if waits else "leaving the cluster"
    if not view.ready:
        return State.INSTALLING, "installing etcd"
    if view.generation is not None or view.proposal is not None:
        return None
    if bootstrap.data_without_record(view):
        return _unrecorded(view)
    if view.held:
        return State.AWAITING_DECISION, f"not founded: {view.held}"
    there, planned = len(queries.published(view)), max(view.planned, len(queries.alive(view)))
    return State.FOUNDING, f"waiting for units to found the cluster: {there} of {planned} ready"


def _clock(view: View) -> Status | None:
    if not view.etcd.clock_skewed or not queries.unanswered(view):
        return None
    now = datetime.datetime.fromtimestamp(view.now, datetime.timezone.utc)
    return State.CLOCK, (
        "the other members' certificates are not valid by the clock of this machine, which says "
        f"{now:%Y-%m-%d %H:%M} UTC: set the clock; the data is as it was"
    )


def _unrecorded(view: View) -> Status:
    tokens = {queries.token_of(view, u) for u in view.units} - {None}
    if len(tokens) > 1:
        return State.CONFLICT, (
            "attached disks hold data of different clusters, nothing was started: "
            f"run {wording.run(view, 'recover unit=UNIT')} with the unit whose data to use"
        )
    return _choosing(view, "founding the cluster from the attached disks")


def _choosing(view: View, words: str) -> Status:
    """How far the choice of the disk to found from has come."""
    waiting, best = bootstrap.awaited(view), bootstrap.best(view)
    if waiting:
        return State.RECOVERING, (
            f"{words}, waiting for {', '.join(waiting)}: where that never happens, "
            f"{wording.run(view, 'recover')} chooses among the other disks"
        )
    if best is not None and best.failure is not None:
        way = f"{wording.run(view, 'recover unit=UNIT')} with a unit that holds less"
        if not any(u.name != best.name and queries.token_of(view, u) for u in queries.alive(view)):
            way = wording.run(view, "restore backup-id=latest")
        return State.NOT_RECOVERED, (
            f"{best.name}, whose disk holds most, could not found the cluster: "
            f"{best.failure.reason}; "
            f"its data is as it was, and it is tried again each minute: mend that, or run {way}"
        )
    return State.RECOVERING, words


def _broken(view: View) -> Status | None:
    member = queries.mine(view)
    reason = view.disk.broken or ("etcd reports it" if member and member.corrupt else "")
    if member is not None and member.diverged:
        reason = alarms.DIVERGED
    if not reason or not queries.committed(view, queries.me(view)):
        return None
    if view.etcd.members is None:
        facts = view.disk.facts
        own_database = view.disk.wal_damaged and facts is not None and facts.revision > 0
        recoverable = own_database or _usable_elsewhere(view)
        order = "recover" if recoverable else "restore backup-id=latest"
        way = f"run {wording.run(view, order)}" if quorum_loss.hopeless(view) else _look(view)
        return State.CORRUPT, f"data unusable ({reason}) and no quorum answers: {way}"
    if join.exhausted(view) and member is not None and queries.may_remove(view, member):
        return _stuck(view)
    proven = member is None or view.disk.broken or alarms.proven(view, member)
    if proven and (member is None or queries.may_remove(view, member)):
        return State.CORRUPT, f"data unusable ({reason}): this unit sets it aside and joins anew"
    late = [m for m in queries.voters(view) if m != member and not queries.keeps_up(view, m)]
    names = ", ".join(wording.name_of(m) for m in late)
    wait = f"start the machines of {names}, and wait for them; where they are gone for good, "
    return State.CORRUPT, (
        f"data unusable ({reason}), kept until the other members can spare this one: "
        f"{wait if late else ''}"
        f"run {wording.run(view, 'restore backup-id=latest')}"
    )


def _usable_elsewhere(view: View) -> bool:
    """Whether another unit has data to recover from."""
    others = (u for u in queries.alive(view) if u.name != view.me)
    return any(queries.committed(view, u) and not u.broken for u in others)


def _fenced(view: View) -> Status | None:
    number, where = view.disk.fenced.number, view.disk.fenced.where
    if view.generation is None or number < view.generation.number:
        return None
    if not queries.committed(view, queries.me(view)):
        return None
    served = f" is served at {where}" if where else " is served"
    return State.FENCED, (
        f"etcd was stopped here: generation {number}{served}; its data is as it was, and this "
        "unit joins when Juju tells it of that generation"
    )


def _down(view: View) -> Status | None:
    if not view.etcd.failure or not queries.committed(view, queries.me(view)):
        return None
    return State.DOWN, (
        f"etcd cannot run: {view.etcd.failure}; its data is as it was, "
        "and it starts again by itself once that is mended"
    )


def _stalled(view: View) -> Status | None:
    """Report this unit's stalled member, so that a stall is not mistaken for a loss of quorum."""
    own = queries.me(view)
    if stalls.needs_operator(view, own):
        return State.HUNG, stalls.describe_unit(view, own)
    if view.etcd.members is None and (message := stalls.describe_unit(view, own)):
        return State.DEGRADED, message
    return None


def _replacing(view: View) -> Status | None:
    proposal, generation = view.proposal, view.generation
    if proposal is not None and proposal.source is generation_model.Source.SURVIVOR:
        return State.RECOVERING, _preparing(view, proposal)
    if proposal is not None:
        count = sum(restore.prepared(view, f.unit) for f in proposal.founders)
        total = len(proposal.founders)
        return State.RESTORING, f"preparing the restore: {count} of {total} units ready"
    if generation is not None and not generation.closed and view.disk.closed:
        return State.RESTORING, "letting clients reach the restored cluster"
    if generation is None or generation.confirmed or queries.overdue(view):
        return None
    stops = _stopping(view, generation)
    if generation.source is generation_model.Source.BACKUP:
        return State.RESTORING, f"starting the restored cluster{stops}"
    if generation.source is generation_model.Source.SURVIVOR:
        unit = generation.founders[0].unit
        return State.RECOVERING, f"starting the cluster from the data of {unit}{stops}"
    if generation.source is generation_model.Source.PREVIOUS:
        reason = generation.detail.reason
        words = "the restore or recovery failed, returning to the old data"
        return State.ROLLED_BACK, f"{words}: {reason}"
    return None


def _stopping(view: View, generation: Generation) -> str:
    """Whose old data has to stop first: a machine that is gone never says that it did."""
    if view.beside:
        return f", waiting for {', '.join(view.beside)} to stop"
    names = restore.may_serve_on(view)
    brief = view.waited(queries.confirm_key(generation)) <= view.policy.answer_wait
    if not names or brief or view.etcd.members is not None:
        return ""
    return (
        f", waiting for {wording.listed(names)} to stop: where the machines are gone for good, "
        f"run `juju remove-unit --force {' '.join(names)}`"
    )


def _preparing(view: View, proposal: Generation) -> str:
    """Of a survivor: only its disk will do, and only the operator can say that it is gone."""
    name = proposal.founders[0].unit
    words = f"preparing the data of {name}"
    bound = view.policy.prepare_lag + _PASSES * proposal.detail.size / queries.READ
    if view.waited(restore.proposal_key(proposal)) <= bound:
        return words
    return (
        f"{words}, whose disk holds most: start its machine, or, where that is gone for good, run "
        f"`juju remove-unit --force {name}` to use another disk"
    )


def _never_started(view: View) -> Status:
    """There is no disk to recover from, and the leader founds anew when it knows that."""
    coming = [u.name for u in queries.untold(view)]
    if not coming:
        return State.FOUNDING, "founding the cluster anew: its first founders are gone"
    return State.FOUNDING, (
        "too few of the units that were to found the cluster are left, and "
        f"{wording.listed(coming)} may have the disk of one and has yet to tell: "
        f"{_without(coming)}"
    )


def _recovering(view: View) -> Status | None:
    if quorum_loss.all_lost(view):
        if view.policy.recover_total_loss and view.newest_backup is not None:
            return State.RECOVERING, "no unit has data left: restoring the newest proven backup"
        if view.held:
            return State.DATA_LOST, f"no unit has the cluster's data any more, and {view.held}"
        application = view.me.rpartition("/")[0]
        return State.DATA_LOST, (
            "no unit has the cluster's data any more: attach the disk that has it, where "
            "`juju storage` lists one, or "
            f"run {wording.run(view, 'restore backup-id=latest')}; where there is no backup, "
            f"`juju remove-application {application}` and a new deployment begin with an empty one"
        )
    if bootstrap.never_starts(view):
        return _never_started(view)
    if not quorum_loss.lost_by_juju(view):
        return None
    words = "a majority of members was removed"
    if quorum_loss.may_recover(view):
        return _choosing(view, words)
    coming = [u.name for u in queries.untold(view)]
    if coming:
        return State.QUORUM_LOST, (
            f"{words}, and {', '.join(coming)} may have the disk of one and has yet to tell: "
            f"{_without(coming)}"
        )
    return State.QUORUM_LOST, f"{words}: run {wording.run(view, 'recover')}"


def _without(coming: list[str]) -> str:
    """What to do about units that have told nothing yet: some never come up."""
    order = f"`juju remove-unit --force {' '.join(coming)}`"
    return f"wait for {_them(coming)}, or remove {_them(coming)} with {order}"


def _them(names: list[str]) -> str:
    return "it" if len(names) == 1 else "them"


def _no_quorum(view: View) -> Status | None:
    generation = view.generation
    if generation is None or view.etcd.members is not None:
        return None
    if quorum_loss.unseen(view) and direct_switch.is_left_out(view):
        return State.JOINING, direct_switch.cannot_join(view)
    if quorum_loss.unseen(view) and not queries.overdue(view):
        return State.FOUNDING, "founding the cluster"
    if late := _late(view, generation):
        return late
    newcomer = queries.me(view).last_started < generation.number and view.disk.token is None
    # To a newcomer the others may be unknown yet.
    if newcomer or not queries.unanswered(view) or _reads(view, generation):
        state = State.JOINING if newcomer else State.DEGRADED
        return state, "waiting for a quorum of members to answer"
    moved = quorum_loss.stranded(view)
    if moved:
        names = ", ".join(u.name for u in moved)
        known = ", ".join(u.registered_peer_url for u in moved if u.registered_peer_url)
        back = f"give the machines {known} back, or " if known else ""
        return State.QUORUM_LOST, (
            f"no quorum of members answers, since etcd knows {names} by other addresses: "
            f"{back}run {wording.run(view, 'recover')}"
        )
    if quorum_loss.hopeless(view):
        if quorum_loss.scattered(view) and (look := _look(view)):
            way = f"only where neither can be, run {wording.run(view, 'recover')}"
            return State.QUORUM_LOST, f"no quorum of members answers: {look}; {way}"
        return State.QUORUM_LOST, (
            "no quorum of members is left: every unit that may have data looks for one in vain; "
            f"run {wording.run(view, 'recover')}"
        )
    return State.QUORUM_LOST, f"no quorum of members answers: {_look(view)}"


def _late(view: View, generation: Generation) -> Status | None:
    """A restored cluster that is late, and stays since there is nothing to go back to."""
    if generation.source is not generation_model.Source.BACKUP or restore.replaced(view):
        return None
    if not queries.overdue(view) or not queries.unanswered(view):
        return None
    token, look = generation.token, _look(view)
    failed = [
        f"{u.name}: {u.failure.reason}" for u in view.units if u.failure and u.failure.of == token
    ]
    why = f" ({'; '.join(failed)})" if failed else ""
    return State.QUORUM_LOST, (
        f"the restored cluster has no quorum{why}, and no unit has older data to go back to: "
        f"{f'{look}; if that does not help, ' if look else ''}restore again"
    )


def _reads(view: View, generation: Generation) -> bool:
    """Whether etcd may still read its database here, as it does at its start: nothing is lost."""
    facts, etcd = view.disk.facts, view.etcd
    if facts is None or etcd.local_id is not None or etcd.service is not Service.RUNNING:
        return False
    bound = view.policy.answer_wait + facts.size / queries.READ
    return view.waited(queries.silent_key(generation)) <= bound


def _look(view: View) -> str:
    """What to do about members that may be well, where nobody here sees them."""
    coming = [u.name for u in queries.untold(view)]
    others = [u for u in view.units if u.name != view.me and u.name not in coming]
    names = ", ".join(u.name for u in others if not u.started) or ", ".join(u.name for u in others)
    ways = [f"start the machines of {names}, or mend the network between them and this one"]
    ways = ways if names else []
    if coming:
        has = "has" if len(coming) == 1 else "have"
        ways.append(
            f"{wording.listed(coming)} {has} yet to tell what is on disk: {_without(coming)}"
        )
    return "; ".join(ways)


def _different(view: View) -> Status | None:
    if alarms.is_disputed(view):
        names = wording.listed([wording.name_of(m) for m in queries.voters(view) if m.healthy])
        if silent := [wording.name_of(m) for m in queries.voters(view) if not m.healthy]:
            advice = f"Bring back {wording.listed(silent)} to break the tie"
        else:
            advice = f"Run {wording.run(view, 'health')}, then remove the unit that is wrong"
        return State.DIFFERENT, f"{names} hold different data, and no majority agrees. {advice}"
    if view_model.UNNAMED not in view.etcd.alarms:
        return None
    return State.DIFFERENT, (
        "Members hold different data, so writes are blocked. If this persists, remove the wrong "
        f"unit or run {wording.run(view, 'restore backup-id=latest')}"
    )


def _joining(view: View) -> Status | None:
    member = queries.mine(view)
    if member is not None and not member.learner and view.disk.token is not None:
        return None
    if member is not None and view.disk.token is not None:
        return State.JOINING, "catching up as a learner"
    if join.exhausted(view):
        return _stuck(view)
    if waits := join.held_up(view):
        return State.JOINING, waits
    busy = queries.learner(view)
    if busy is not None and busy is not member:
        return State.JOINING, f"waiting for {busy.name or 'another unit'} to join first"
    return State.JOINING, "joining the cluster"


def _stuck(view: View) -> Status:
    return State.STUCK, (
        f"this unit was added {queries.me(view).joins} times within an hour and did not catch "
        f"up: run `juju remove-unit {view.me}` and `juju add-unit "
        f"{view.me.rpartition('/')[0]}`"
    )


def _cluster(view: View) -> Status:
    """The cluster as a whole: healthy is when units, members and voters are the same."""
    members = view.etcd.members or ()
    wrong = degraded.found(view)
    if wrong:
        return State.DEGRADED, "; ".join(wrong)
    if doing := rollout.doing(view):
        return State.UPGRADING, doing
    own = queries.mine(view)
    outdated = versions.outdated(own.version) if own else ""
    words = [
        f"Healthy with {len(members)} known peers",
        outdated,
        *_versions(view),
        *rotation.doing(view),
        *rollout.notes(view),
    ]
    return State.HEALTHY, "; ".join(filter(None, words))


def _versions(view: View) -> list[str]:
    """Which members run another etcd than this unit has installed: an upgrade that is not over."""
    installed = view.etcd.installed
    running: dict[str, list[str]] = {}
    for member in view.etcd.members or ():
        if member.version and installed and member.version != installed:
            running.setdefault(member.version, []).append(wording.name_of(member))
    return [
        f"{wording.listed(names)} {'runs' if len(names) == 1 else 'run'} etcd {version}, and "
        f"{view.me} has {installed} installed"
        for version, names in sorted(running.items())
    ]
