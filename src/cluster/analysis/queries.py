"""Questions that the rules ask of a `View`, each answered in one place."""

from __future__ import annotations

import dataclasses
import functools

from cluster.model import generation as generation_model
from cluster.model import steps
from cluster.model.generation import Founder, Generation
from cluster.model.view import Disk, DiskFacts, KnownVoters, Member, Policy, Service, Unit, View

READ = 20e6
"""Bytes of its database that etcd reads in a second on a slow disk: all of them at its start."""

SENT = 1e6
"""Bytes of its database that a member sends to a new one in a second by a slow way."""

CATCH_UP = 5000
"""Raft entries behind which etcd sends a member its whole database (SnapshotCatchUpEntries)."""


def quorum(voters: int) -> int:
    """How many of `voters` make a quorum."""
    return voters // 2 + 1


@functools.lru_cache(maxsize=1024)
def number(unit: str) -> int:
    """The unit number of `etcd/3`."""
    return int(unit.rpartition("/")[2])


def me(view: View) -> Unit:
    """This unit."""
    return view.unit(view.me) or Unit(view.me)


def alive(view: View) -> tuple[Unit, ...]:
    """Units that Juju has and does not remove, by unit number."""
    return tuple(sorted([u for u in view.units if u.alive], key=lambda u: number(u.name)))


def untold(view: View) -> tuple[Unit, ...]:
    """Living units that have told nothing yet: each may have the storage of one that is gone."""
    return tuple(
        u
        for u in alive(view)
        if u.name != view.me and u.peer_url is None and u.token is None and not u.heard
    )


def token_of(view: View, unit: Unit) -> str | None:
    """Token of the data of `unit`: what it published, for this unit what the disk says."""
    return view.disk.token if unit.name == view.me else unit.token


def committed(view: View, unit: Unit) -> bool:
    """Whether `unit` holds data of the committed generation."""
    return view.generation is not None and token_of(view, unit) == view.generation.token


def is_member_of(member: Member, unit: Unit) -> bool:
    """Whether `member` is etcd's record of `unit`: it runs as it, or bears its name or address.

    A unit that got another one's storage runs as a member that still has the other's name.
    """
    if unit.member_id == member.id:
        return True
    if member.name:
        return member.name == unit.name.replace("/", "-")
    return unit.peer_url is not None and unit.peer_url in member.peer_urls


def member_of(view: View, unit: Unit) -> Member | None:
    """The member that belongs to `unit`, None when it has none or no quorum answers."""
    for member in view.etcd.members or ():
        if is_member_of(member, unit):
            return member
    return None


def mine(view: View) -> Member | None:
    """This unit's member: the one that its etcd is, else the one of its data, else of its name."""
    members = view.etcd.members
    if members is None:
        return None
    data = view.disk.member if view.disk.token is not None else ""
    if data and view.unit(generation_model.unit_name(data)) is not None:
        data = ""
    for member in members:
        if member.id == view.etcd.local_id or (data and member.name == data):
            return member
    own = me(view)
    named = own if own.member_id is None else dataclasses.replace(own, member_id=None)
    return member_of(view, named)


def unit_of(view: View, member: Member) -> Unit | None:
    """The unit that `member` belongs to, None when Juju has no such unit."""
    for unit in view.units:
        if is_member_of(member, unit):
            return unit
    return heir(view, member)


def heir(view: View, member: Member) -> Unit | None:
    """The unit that got the storage of another one, and with it the data of `member`."""
    name = generation_model.unit_name(member.name)
    return next((u for u in view.units if stands_for(view, u) == name != u.name), None)


def is_gone(view: View, member: Member) -> bool:
    """Whether the unit of `member` is gone for sure: nobody has its data, or may yet say so."""
    return unit_of(view, member) is None and not untold(view)


def ours(view: View, member: Member) -> bool:
    """Whether `member` is named as a unit of this application is, and not by somebody's hand."""
    application = view.me.rpartition("/")[0]
    head, _, tail = generation_model.unit_name(member.name).rpartition("/")
    return head == application and tail.isdigit()


def has_started(member: Member) -> bool:
    """Whether etcd ever ran as `member`: it registers its client URLs at its first start."""
    return bool(member.client_urls)


def voters(view: View) -> tuple[Member, ...]:
    """The voting members."""
    return tuple(m for m in view.etcd.members or () if not m.learner)


def counts_for_quorum(member: Member) -> bool:
    """Whether `member` counts towards a quorum now."""
    return member.healthy and not (member.corrupt or member.diverged or member.learner)


def keeps_up(view: View, member: Member) -> bool:
    """Whether `member` counts towards a quorum, and has what the others have.

    One that still receives the database acknowledges nothing: nobody could write without another.
    """
    newest = max(each.raft_index for each in view.etcd.members or (member,))
    return counts_for_quorum(member) and newest - member.raft_index <= CATCH_UP


def is_healthy(view: View, name: str) -> bool:
    """Whether the unit `name` has a member that answers, whatever the unit itself told."""
    unit = view.unit(name)
    member = member_of(view, unit) if unit is not None else None
    return member is not None and member.healthy


def learner(view: View) -> Member | None:
    """The learner that etcd has now: there can only be one at a time."""
    for member in view.etcd.members or ():
        if member.learner or not member.name:
            return member
    return None


def database(view: View) -> int:
    """Bytes of the largest database of a member that answers."""
    return max((m.size for m in view.etcd.members or ()), default=0)


def may_stop(view: View, member: Member) -> bool:
    """Whether a quorum stays while `member` is down."""
    others = sum(keeps_up(view, m) for m in voters(view) if m.id != member.id)
    return member.learner or others >= quorum(len(voters(view)))


def may_restart(view: View, member: Member) -> bool:
    """Whether `member` may go down for a moment: a quorum stays, or nothing else is possible.

    One or two voters have no voter to spare: their restart pauses writes, whoever does it.
    """
    alone = len(voters(view)) == 1
    pair = len(voters(view)) == 2 and all(
        keeps_up(view, m) for m in voters(view) if m.id != member.id
    )
    return alone or pair or may_stop(view, member)


def may_remove(view: View, member: Member) -> bool:
    """Whether a quorum stays when `member` leaves for good (etcd docs, runtime-configuration)."""
    if member.learner:
        return True
    others = [m for m in voters(view) if m.id != member.id]
    return bool(others) and sum(keeps_up(view, m) for m in others) >= quorum(len(others))


def is_needed(view: View) -> bool:
    """Whether this unit's data may be part of a quorum that does not answer now.

    That of the committed generation, and that which an unconfirmed one may be taken back to.
    """
    generation = view.generation
    if generation is None or view.disk.token is None or view.disk.broken:
        return False
    wanted = {generation.token}
    if not generation.confirmed:
        wanted.add(generation.detail.previous_token)
    return view.disk.token in wanted


def keeps_quorum(view: View, planned: tuple[steps.Step, ...]) -> bool:
    """The guard that every plan passes: no step of ours costs the running cluster its quorum.

    Steps that the record or Juju orders whatever the cluster says pass: data of an older
    generation must stop, and so must the etcd of a unit when the last ones are removed.
    """
    if view.etcd.members is None:
        return True
    own = mine(view)
    nobody_stays = view.dying and not alive(view)
    outdated = view.generation is None or view.disk.token != view.generation.token
    removed = {s.member_id for s in planned if isinstance(s, steps.RemoveMember)}
    for member in view.etcd.members:
        if member.id in removed and not may_remove(view, member):
            return False
    if nobody_stays or outdated or own is None or own.id in removed or not counts_for_quorum(own):
        return True
    if any(isinstance(s, steps.Stop) for s in planned):
        return may_stop(view, own)
    restarts = any(isinstance(s, steps.Restart) for s in planned)
    return not restarts or may_restart(view, own)


def known_voters(
    told: KnownVoters, seen: KnownVoters, unit: str, *, answered: bool
) -> KnownVoters:
    """What `unit` tells the others of the voters: no more than they need, each word is a hook.

    While a quorum answers nobody asks for it, and what was told stays true enough: a voter that
    came since has told of itself, and counts for those that do not know it if it is left. It is
    told anew when a voter left, when this unit became one, and when no quorum answers any more.

    Args:
        told: what it told last.
        seen: the newest that it saw or remembers.
        unit: its name.
        answered: a quorum answers it now.
    """
    if not seen.voters or (seen.voters, seen.token) == (told.voters, told.token):
        return told
    stays = told.token == seen.token and set(told.voters) <= set(seen.voters)
    known = unit in told.voters or unit not in seen.voters
    return told if answered and told.voters and stays and known else seen


def accounts(view: View, token: str) -> tuple[tuple[str, ...], ...]:
    """Every account of the last known voters of the cluster `token` that a unit gave."""
    return tuple(sorted({u.voters for u in view.units if u.voters and u.voters_of == token}))


def restoring(view: View) -> bool:
    """Whether units get ready to replace the cluster: who its voters are stays as it is.

    What each knows of them decides whether the new cluster may start beside the old one.
    """
    proposal = view.proposal
    return proposal is not None and proposal.source is generation_model.Source.BACKUP


def stands_for(view: View, unit: Unit) -> str:
    """The unit whose member `unit` runs as: another one where it got that one's storage."""
    data = view.disk.member if unit.name == view.me else unit.member
    return generation_model.unit_name(data) if data and committed(view, unit) else unit.name


def told(view: View, token: str) -> tuple[tuple[str, ...], ...]:
    """Every account of the last known voters of the cluster `token`.

    Its founders while there is none, as far as they are known: those of the committed generation.
    """
    told, generation = accounts(view, token), view.generation
    if told or generation is None or generation.token != token:
        return told
    return (tuple(f.unit for f in generation.founders),)


def silent_key(generation: Generation) -> str:
    """The clock of a committed generation whose cluster does not answer."""
    return f"silent:{generation.number}"


def unanswered(view: View) -> bool:
    """Whether no quorum has answered for so long that it is not a mere election or restart."""
    if view.generation is None or view.etcd.members is not None:
        return False
    return view.waited(silent_key(view.generation)) > view.policy.answer_wait


def answered_others(view: View) -> bool:
    """Whether a quorum of the committed generation answered another unit whose etcd runs."""
    generation = view.generation
    return generation is not None and any(
        u.started and u.voters_of == generation.token for u in view.units if u.name != view.me
    )


def facts_of(view: View, unit: Unit) -> DiskFacts | None:
    """What the disk of `unit` holds, None unless it was read while its etcd was stopped."""
    if unit.name == view.me:
        running = view.etcd.service is Service.RUNNING
        return None if running or view.disk.broken else view.disk.facts
    return None if unit.started else unit.facts


def next_number(view: View) -> int:
    """The number of the next generation."""
    return (view.generation.number if view.generation else 0) + 1


def published(view: View) -> tuple[Founder, ...]:
    """The living units that told their peer URL, as founders."""
    return tuple(Founder(u.name, u.peer_url) for u in alive(view) if u.peer_url is not None)


def _founds(generation: Generation, unit: Unit) -> bool:
    """Whether the record names `unit`, at the address that it has."""
    founder = generation.founder(unit.name)
    return founder is not None and founder.peer_url == unit.peer_url


def may_hold(view: View, unit: Unit) -> bool:
    """Whether `unit` has data of the committed generation, or has not said that it has none."""
    generation = view.generation
    if generation is None:
        return False
    if unit.name == view.me:
        return view.disk.token == generation.token or may_start(view, unit)
    silent = unit.heard != generation.token
    return silent or unit.token == generation.token or may_start(view, unit)


def may_start(view: View, unit: Unit) -> bool:
    """Whether `unit` may start the committed generation by itself, before it tells of that.

    A founder of an empty cluster needs no data for it, one that lost the data of a restore fetches
    it anew, and what was kept is put back by whoever has it.
    """
    generation = view.generation
    if generation is None or unit.last_started >= generation.number:
        return False
    own = unit.name == view.me
    # A unit tells of one: it may have this one besides that of a proposal.
    ready = ready_for(view.disk, generation) if own else unit.prepared is not None
    if generation.source is generation_model.Source.PREVIOUS:
        return ready
    fetches = generation.source is generation_model.Source.BACKUP and not generation.confirmed
    fetches = fetches and (unit.failure is None or unit.failure.of != generation.token)
    new = generation.source is generation_model.Source.NEW
    return _founds(generation, unit) and (ready or new or fetches)


def ready_for(disk: Disk, record: Generation) -> bool:
    """Whether `disk` has what `record` would start from beside `current/`."""
    back = record.source is generation_model.Source.PREVIOUS
    return record.token in (disk.kept if back else disk.prepared)


def confirm_key(generation: Generation) -> str:
    """The clock of an unconfirmed generation."""
    return f"confirm:{generation.number}"


def confirm_bound(generation: Generation, policy: Policy) -> float:
    """Seconds that a committed generation may take to become healthy."""
    return policy.confirm_deadline + generation.detail.size / READ


def overdue(view: View) -> bool:
    """Whether the committed generation should have been healthy by now."""
    if view.generation is None or view.generation.confirmed:
        return False
    bound = confirm_bound(view.generation, view.policy)
    return view.waited(confirm_key(view.generation)) > bound


def moved(member: Member, unit: Unit) -> bool:
    """Whether etcd still knows `unit` by another peer URL than it has."""
    return unit.peer_url is not None and unit.peer_url not in member.peer_urls


def wants_turn(view: View, unit: Unit) -> bool:
    """Whether the running etcd of `unit` has to restart for an address or a configuration."""
    member = member_of(view, unit)
    if member is None or member.learner:
        return False
    return (unit.stale or moved(member, unit)) and committed(view, unit)


def has_turn(view: View) -> bool:
    """Return whether this unit holds the restart lock and has not used it yet."""
    return view.turn.unit == view.me and me(view).turn_done < view.turn.number


def turn_of_another(view: View) -> bool:
    """Whether another unit may be restarting just now: no time to take a voter out.

    A unit that leaves sees the turn, and one that has the turn sees who leaves, whichever came
    first: so the two never meet, and the turn is given back. The leader takes an unused one back
    in time. A member that is down already counts as such for whoever asks, and holds up nobody.
    """
    turn = view.turn
    unit = view.unit(turn.unit)
    member = member_of(view, unit) if unit is not None else None
    if unit is None or member is None or turn.unit == view.me or not unit.alive:
        return False
    return unit.turn_done < turn.number and member.healthy and may_restart(view, member)


def turn_key(view: View) -> str:
    """The clock of a granted turn."""
    return f"turn:{view.turn.number}"


def waits_for_turn(view: View) -> bool:
    """Whether who joins, or replaces its data, lets the turn of another unit end first.

    Not for long: a turn for another release is only used once all are well, which they are not
    before that, and a unit that runs no hooks ends none. A voter more, or a broken one less, costs
    no quorum while one restarts.
    """
    return turn_of_another(view) and view.waited(turn_key(view)) <= view.policy.answer_wait


def somebody_leaves(view: View) -> bool:
    """Whether a unit is being removed, and may take its voter out at any moment."""
    return any(not u.alive for u in view.units)


def gave_up(view: View) -> bool:
    """Whether this unit has said that the committed, unconfirmed generation failed here."""
    generation, failure = view.generation, me(view).failure
    return (
        generation is not None
        and not generation.confirmed
        and failure is not None
        and failure.of == generation.token
    )
