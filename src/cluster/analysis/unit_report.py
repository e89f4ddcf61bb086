"""Builds the record that a unit publishes about itself in the peer relation."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from cluster.analysis import queries
from cluster.model import generation
from cluster.model.generation import Generation
from cluster.model.unit_record import (
    DiskReport,
    EtcdReport,
    Failure,
    InstalledReport,
    ProgressReport,
    RolloutReport,
    Unit,
)
from cluster.model.view import Disk, Etcd, KnownVoters, Member, Releases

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

    `me` is the published record, with the changes that the hook has made since. `seen` is the
    result of `observed_voters`. `trusted_cas` are those in the trust files on disk. `timed_out`
    means that no quorum has responded for `Policy.quorum_wait`.
    """
    has_quorum = etcd.members is not None and committed is not None
    voters = queries.voters_to_publish(
        KnownVoters(me.cluster.voters, me.cluster.voters_of),
        seen,
        me.name,
        needed=not has_quorum or proposal is not None,
    )
    cluster = structs.replace(
        me.cluster,
        known_token=committed.token if committed else "",
        no_quorum=not has_quorum and committed is not None and timed_out,
        voters=voters.voters,
        voters_of=voters.token,
        replaced_by=_find_order(disk, committed) or me.cluster.replaced_by,
    )
    return structs.replace(
        me,
        member_id=etcd.local_id,
        disk=_describe_disk(disk, committed, proposal),
        etcd=_describe_etcd(me.etcd, etcd, has_quorum=has_quorum),
        cluster=cluster,
        progress=_describe_progress(me.progress, etcd, disk, committed, proposal),
        installed=_describe_installed(releases, disk),
        rollout=_drop_finished_transfers(me.rollout, releases, disk),
        tls=me.tls if etcd.stale else structs.replace(me.tls, trusted_cas=trusted_cas),
    )


def _describe_disk(
    disk: Disk, committed: Generation | None, proposal: Generation | None
) -> DiskReport:
    replaced = committed.detail.previous_token if committed else ""
    return DiskReport(
        token=disk.token,
        member=disk.member,
        prepared=_prepared_token(disk, proposal) or _prepared_token(disk, committed),
        retained=replaced if replaced in disk.retained else "",
        facts=disk.facts,
        broken=bool(disk.broken),
        disk_full=bool(disk.full),
        foreign=disk.foreign,
        unchecked_copy=disk.unchecked_copy,
        checked_transfers=disk.checked_transfers,
        stored=disk.stored,
    )


def _describe_etcd(before: EtcdReport, etcd: Etcd, *, has_quorum: bool) -> EtcdReport:
    registered = _registered_peer_url(etcd) if has_quorum else ""
    return structs.replace(
        before,
        started=etcd.local_id is not None,
        stale=etcd.stale,
        registered_peer_url=registered or before.registered_peer_url,
        fault=etcd.fault,
    )


def _describe_progress(
    before: ProgressReport,
    etcd: Etcd,
    disk: Disk,
    committed: Generation | None,
    proposal: Generation | None,
) -> ProgressReport:
    """Return the report with the generation that runs now, and without a failure that is over.

    A failure is over only when a quorum responds, and the failed generation is neither proposed
    nor committed.
    """
    last_started = before.last_started
    # A member can run on through a new record with its token, such as a rollback's.
    if committed and disk.token == committed.token and etcd.local_id is not None:
        last_started = max(last_started, committed.number)
    failure = before.failure and _relevant_failure(before.failure, etcd, proposal, committed)
    return structs.replace(before, last_started=last_started, failure=failure)


def _describe_installed(releases: Releases, disk: Disk) -> InstalledReport:
    if disk.token is None and not disk.prepared:
        return InstalledReport()
    return InstalledReport(
        release=releases.active,
        staged=releases.staged,
        previous_release=releases.previous,
        bundled=releases.bundled,
        marked_removed=releases.marked_removed,
    )


def _drop_finished_transfers(
    before: RolloutReport, releases: Releases, disk: Disk
) -> RolloutReport:
    return structs.replace(
        before,
        requested_release=before.requested_release if disk.token is None else "",
        release_offer=before.release_offer if releases.served else None,
    )


def _find_order(disk: Disk, committed: Generation | None) -> str:
    """Return the label of the order that fenced data which the application could still serve."""
    if committed is None:
        return ""
    rollback_target = committed.blocks_clients and committed.detail.previous_token
    return disk.fenced.order if disk.token in (committed.token, rollback_target) else ""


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
