"""Rules that switch a unit's etcd release outside a rolling upgrade.

They apply to a unit that has no data, or whose etcd has failed, and need no restart lock. An
initial member of a new cluster has only the release that Juju gives it, which may differ from the
other units' release. A joining unit gets the members' release through `release_transfer`.
"""

from __future__ import annotations

from collections.abc import Iterable

from cluster.analysis import queries, quorum_loss
from cluster.model import steps, upgrade_record, versions
from cluster.model.mode import Stage
from cluster.model.steps import Steps
from cluster.model.unit_record import InstalledReport, Unit
from cluster.model.view import Service, View
from cluster.upgrade import preflight, release_transfer, rollout


def switch_empty_unit(view: View) -> Steps | None:
    """Switch a unit without data to the attached release, if other units already run that release.

    During an upgrade, the unit switches only if its current release could not join the members. If
    no unit has data, all units switch, so that they match any new units, which have only the
    attached release.
    """
    here = view.releases
    if view.disk.token is not None or here.offered in ("", here.active):
        return None
    if view.etcd.service is Service.RUNNING or not may_join(view, here.offered):
        return None
    if not release_transfer.is_compatible(view, here.offered):
        return None
    common = here.offered in {
        unit.installed.release for unit in view.units
    } or _only_backups_remain(view)
    # An attempt to restore later data must not decide what an empty cluster starts with.
    unused = view.generation is None and {here.active, here.offered} <= set(here.bundled)
    common = common or (unused and view.proposal is None)
    free = (
        common
        and release_transfer.is_known_good(view, here.offered)
        and not has_startable_data(view)
    )
    if free or not may_join(view, here.active):
        return (steps.Switch(here.offered),)
    return None


def switch_for_volume(view: View) -> Steps | None:
    """Switch a new unit to the release for its attached volume, if its own cannot read that."""
    here = view.releases
    if view.disk.token is None or queries.own_unit(view).progress.last_started:
        return None
    active, data, offered = map(versions.minor_of, (here.active, here.data, here.offered))
    return (steps.Switch(here.offered),) if active < data == offered else None


def has_startable_data(view: View) -> bool:
    """Return whether this unit may still start etcd on data in `prepared/` or `kept/`.

    Such data was prepared for a restore or a recovery, or is retained for a rollback. The unit
    must keep its current etcd release, because no other release was tested on that data.
    """
    record = view.generation
    proposal = view.proposal
    disk = view.disk
    if proposal is not None and proposal.token in disk.prepared:
        return True
    if record is None:
        return False
    starts = queries.is_ready_for(disk, record) and queries.may_start(view, queries.own_unit(view))
    return starts or (record.blocks_clients and record.detail.previous_token in disk.retained)


def _only_backups_remain(view: View) -> bool:
    """Return whether no unit has data, so the cluster can only start from a backup."""
    if any(queries.token_of(view, unit) for unit in view.units):
        return False
    expected = queries.is_preparing_restore(view) or view.mode.stage is Stage.STANDBY
    return expected or quorum_loss.all_data_lost(view)


def patch_failed_member(view: View) -> Steps | None:
    """Switch a failed etcd to a later patch release, if a rolling upgrade cannot do so.

    A rolling upgrade needs the restart lock, and in two cases this unit would never get the lock.
    One is that the cluster has no quorum. The other is that an upgrade is waiting for this failed
    member, and the member cannot roll back.
    """
    if view.etcd.service is not Service.FAILED or view.disk.token is None:
        return None
    record = rollout.running_record(view)
    here = view.releases
    holds_up = record is not None and record.to == here.active
    stuck = (view.etcd.members is None or holds_up) and not has_startable_data(view)
    later = versions.is_later_patch(here.offered, here.active)
    if stuck and later and release_transfer.is_known_good(view, here.offered):
        return (steps.Switch(here.offered), steps.Start())
    return None


def may_join(view: View, release: str) -> bool:
    """Return whether a unit with this release may join the current members.

    The release must have the members' minor version, or be a direct upgrade from it. During an
    upgrade or downgrade, the same must also hold for the older of the source and target versions,
    even if no member seems to run that version. etcd's cluster version can still be the older one,
    and a unit may have rolled back without reporting that yet. If all data is lost, the upgrade
    has no members left, and sets no limit.
    """
    return not _conflicting_release(view, release)


def _conflicting_release(view: View, release: str) -> str:
    """Return a release in use that keeps `release` from joining, or ""; see `may_join`."""
    record = rollout.running_record(view)
    answered = [member.version for member in view.etcd.members or () if member.version]
    in_use = [preflight.lowest_release(view), min(answered, key=versions.minor_of, default="")]
    if record is not None and not _only_backups_remain(view):
        in_use.append(record.to if record.is_downgrade else record.previous)
    minor = versions.minor_of(release)
    return next((each for each in in_use if not _is_reachable(minor, versions.parse(each))), "")


def has_incompatible_release(view: View) -> bool:
    """Return whether this unit has no data and its release cannot run alongside the others'."""
    return view.disk.token is None and not may_join(view, view.releases.active)


def may_prepare_again(view: View, token: str) -> bool:
    """Return whether this unit's release still fits the committed restore with this token.

    The leader compared the releases before it committed the restore. But a unit that has lost its
    disk since then may have taken a newly attached release.
    """
    others = [u for u in view.units if u.name != view.me and u.disk.prepared == token]
    own = Unit(view.me, installed=InstalledReport(release=view.releases.active))
    return not has_incompatible_release(view) and not version_conflict([own, *others])


def version_conflict(units: Iterable[Unit]) -> str:
    """Return why these units' releases cannot form one cluster, or "" if they can."""
    reported = sorted(
        (u for u in units if u.installed.release),
        key=lambda u: versions.minor_of(u.installed.release),
    )
    minors = [versions.minor_of(unit.installed.release) for unit in reported]
    if not reported or minors[-1] <= (minors[0][0], minors[0][1] + 1):
        return ""
    low, high = (
        f"{u.name} has etcd {upgrade_record.version_of(u.installed.release)}"
        for u in (reported[0], reported[-1])
    )
    return (
        f"{low} and {high}. These versions cannot run together. "
        "Attach a release as the etcd resource, and try again"
    )


def _is_reachable(to: versions.MinorVersion, runs: versions.Version | None) -> bool:
    """Return whether `to` is the running minor version or a direct upgrade from it."""
    if runs is None or to in ((0, 0), runs[:2]):
        return True
    return runs[:2] < to and len(versions.upgrade_path(runs, to)) == 1


def describe_incompatible(view: View) -> str:
    """Return the message for a unit whose release cannot join the members."""
    in_use = _conflicting_release(view, view.releases.active) or preflight.lowest_release(view)
    here, others = map(upgrade_record.version_of, (view.releases.active, in_use))
    advice = "Attach a release that the members can upgrade to"
    record = rollout.running_record(view)
    can_finish = view.etcd.members is not None  # A downgrade needs a quorum.
    if record and record.is_downgrade and can_finish:
        advice = f"First {record.describe_wait(view.application)}"
    return f"etcd {here} cannot join members that run {others}. {advice}"
