"""Builds the record that a unit publishes about itself in the peer relation."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from cluster.analysis import queries
from cluster.model import generation
from cluster.model.generation import Generation
from cluster.model.view import Disk, Etcd, Failure, KnownVoters, Member, Releases, Unit

_NO_RELEASES = Releases()


def describe_unit(
    me: Unit,
    etcd: Etcd,
    disk: Disk,
    seen: KnownVoters,
    *,
    committed: Generation | None,
    proposal: Generation | None,
    releases: Releases = _NO_RELEASES,
    trusted_cas: tuple[str, ...] = (),
    timed_out: bool = False,
) -> Unit:
    """Return this unit's record, updated with what it has just observed.

    The record may hold a failure to prepare or start a new cluster (a generation). That failure is
    cleared only when a quorum responds and the failed generation is neither proposed nor
    committed.

    `me` is the published record, with the changes that the hook has made since. `seen` is the
    result of `observed_voters`. `trusted_cas` are those in the trust files on disk. `timed_out`
    means that no quorum has responded for `Policy.quorum_wait`.
    """
    answered = etcd.members is not None and committed is not None
    needed = not answered or proposal is not None
    voters = queries.voters_to_publish(
        KnownVoters(me.voters, me.voters_of), seen, me.name, needed=needed
    )
    replaced = committed.detail.previous_token if committed else ""
    here = releases if disk.token is not None or disk.prepared else _NO_RELEASES
    # A fence counts only on data that the application could still serve.
    ours = committed and disk.token in (committed.token, committed.blocks_clients and replaced)
    of_disk = {
        "replaced_by": (ours and disk.fenced.order) or me.replaced_by,
        "token": disk.token,
        "member": disk.member,
        "prepared": _prepared_token(disk, proposal) or _prepared_token(disk, committed),
        "retained": replaced if replaced in disk.retained else "",
        "broken": bool(disk.broken),
        "foreign": disk.foreign,
        "disk_full": bool(disk.full),
        "unchecked_copy": disk.unchecked_copy,
        "checked_transfers": disk.checked_transfers,
        "facts": disk.facts,
        "stored": disk.stored,
        "release": here.active,
        "staged": here.staged,
        "bundled": here.bundled,
        "marked_removed": here.marked_removed,
        "previous_release": here.previous,
        "requested_release": me.requested_release if disk.token is None else "",
        "release_offer": me.release_offer if releases.served else None,
    }
    failure = me.failure and _relevant_failure(me.failure, etcd, proposal, committed)
    # A member can run on through a new record with its token, such as a rollback's.
    runs = committed and disk.token == committed.token and etcd.local_id is not None
    of_etcd = {
        "last_started": max(me.last_started, committed.number if committed and runs else 0),
        "failure": failure,
        "member_id": etcd.local_id,
        "started": etcd.local_id is not None,
        "known_token": committed.token if committed else "",
        "no_quorum": not answered and committed is not None and timed_out,
        "stale": etcd.stale,
        "voters": voters.voters,
        "voters_of": voters.token,
        "registered_peer_url": (answered and _registered_peer_url(etcd)) or me.registered_peer_url,
        "fault": etcd.fault,
        "trusted_cas": me.trusted_cas if etcd.stale else trusted_cas,
    }
    return structs.replace(me, **(of_disk | of_etcd))


def _prepared_token(disk: Disk, record: Generation | None) -> str | None:
    return record.token if record is not None and queries.is_ready_for(disk, record) else None


def _relevant_failure(failure: Failure, etcd: Etcd, *records: Generation | None) -> Failure | None:
    counts = etcd.members is None or any(r is not None and r.token == failure.of for r in records)
    return failure if counts else None


def _registered_peer_url(etcd: Etcd) -> str:
    """Return the peer URL that etcd lists for the local member, or "".

    `etcdutl` registers an HTTP URL by default, which the databag does not allow.
    """
    own = (url for m in etcd.members or () if m.id == etcd.local_id for url in m.peer_urls)
    return next((url for url in own if url.startswith("https://")), "")


def observed_voters(
    etcd: Etcd,
    committed: Generation | None,
    units: Sequence[Unit],
    before: KnownVoters,
) -> KnownVoters:
    """Return the current voters, or `before` if no quorum responds.

    A member that has no name yet is identified by its peer URL. The old members of a takeover are
    left out: they have no unit names, and no recovery uses the list while they exist. A voter
    that was added by hand under another kind of name is left out too: the databag cannot hold it.
    """
    if etcd.members is None or committed is None:
        return before
    application = units[0].name.partition("/")[0] if units else ""
    names = [
        generation.unit_name(m.name) if m.name else _unit_at(m, units)
        for m in etcd.members
        if not m.learner
        and not (committed.has_old_members and queries.is_old_member(m, application, units))
    ]
    return KnownVoters(
        tuple(sorted(filter(generation.UNIT_NAME.fullmatch, names))), committed.token
    )


def _unit_at(member: Member, units: Sequence[Unit]) -> str:
    at = {unit.peer_url: unit.name for unit in units if unit.peer_url}
    return at.get(next(iter(member.peer_urls), ""), "")
