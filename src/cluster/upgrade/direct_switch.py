"""Rules of releases outside of turns: for a unit without data, and for an etcd that fails.

Founders have only what Juju hands them, which may be far from what the others run. A unit that
joins gets the members' release by `lending`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries, quorum_loss
from cluster.model import steps, upgrade_record, versions
from cluster.model.view import Service, Unit, View
from cluster.upgrade import preflight, release_transfer, rollout

if TYPE_CHECKING:
    from collections.abc import Iterable

    Steps = tuple[steps.Step, ...]


def follow(view: View) -> Steps | None:
    """Without data, take what the others run; in an upgrade only where it cannot join otherwise.

    Where no unit has data, all take what is attached: new machines have nothing else.
    """
    here = view.releases
    if view.disk.token is not None or here.offered in ("", here.active):
        return None
    if view.etcd.service is Service.RUNNING or not may_join(view, here.offered):
        return None
    if not release_transfer.fits(view, here.offered):
        return None
    common = here.offered in {unit.release for unit in view.units} or _begins_anew(view)
    free = common and release_transfer.is_proven(view, here.offered) and not has_aside(view)
    if free or not may_join(view, here.active):
        return (steps.Switch(here.offered),)
    return None


def has_aside(view: View) -> bool:
    """Whether this unit may yet start data that it has: no other release was tried on that."""
    record, proposal, disk = view.generation, view.proposal, view.disk
    if proposal is not None and proposal.token in disk.prepared:
        return True
    if record is None:
        return False
    starts = queries.ready_for(disk, record) and queries.may_start(view, queries.me(view))
    return starts or (record.closed and record.detail.previous_token in disk.kept)


def _begins_anew(view: View) -> bool:
    """Whether a backup is all that is left."""
    if any(queries.token_of(view, unit) for unit in view.units):
        return False
    return queries.restoring(view) or quorum_loss.all_lost(view)


def patch(view: View) -> Steps | None:
    """Take a later patch where the present one fails and no turn can come.

    That is where no quorum answers, or an upgrade waits for this member, which cannot go back.
    """
    if view.etcd.service is not Service.FAILED or view.disk.token is None:
        return None
    record, here = rollout.record_of(view), view.releases
    holds_up = record is not None and record.phase.open and record.to == here.active
    stuck = (view.etcd.members is None or holds_up) and not has_aside(view)
    later = versions.patches(here.offered, here.active)
    if stuck and later and release_transfer.is_proven(view, here.offered):
        return (steps.Switch(here.offered), steps.Start())
    return None


def may_join(view: View, release: str) -> bool:
    """Whether etcd of a release may join those that run: by the way that an upgrade may go.

    The cluster has the older version before any member runs that, and for a while after the last
    one did. And a unit that went back tells so later than its member does.
    """
    record = rollout.record_of(view)
    answered = [member.version for member in view.etcd.members or () if member.version]
    there = [preflight.lowest(view), min(answered, key=versions.minor_of, default="")]
    if record is not None and record.phase.open:
        there.append(record.to if record.down else record.before)
    return all(_goes_with(versions.minor_of(release), versions.parse(each)) for each in there)


def is_left_out(view: View) -> bool:
    """Whether this unit has no data, and a release that may not run beside those of the others."""
    return view.disk.token is None and not may_join(view, view.releases.active)


def too_far_apart(units: Iterable[Unit]) -> str:
    """Why these units cannot found one cluster with the releases that they have, else ""."""
    told = sorted((u for u in units if u.release), key=lambda u: versions.minor_of(u.release))
    minors = [versions.minor_of(unit.release) for unit in told]
    if not told or minors[-1] <= (minors[0][0], minors[0][1] + 1):
        return ""
    low, high = (
        f"{u.name} has etcd {upgrade_record.shown(u.release)}" for u in (told[0], told[-1])
    )
    return f"{low} and {high}, which cannot run together: attach a release for all, and try again"


def _goes_with(to: versions.MinorVersion, runs: versions.Version | None) -> bool:
    """Whether a minor version is that of a release that runs, or the next one from there."""
    if runs is None or to in ((0, 0), runs[:2]):
        return True
    return runs[:2] < to and len(versions.stops(runs, to)) == 1


def cannot_join(view: View) -> str:
    """Why this unit waits with what it has installed."""
    here, others = (
        upgrade_record.shown(view.releases.active),
        upgrade_record.shown(preflight.lowest(view)),
    )
    return f"etcd {here} cannot join members of {others}: attach a release that they can go to"
