"""Rules that give a joining unit the release that the members run.

Juju gives a new unit only the current resource and charm. Their release may be another version, or
may be untested or have failed, and a unit that starts with it has nothing to roll back to. So the
unit fetches the members' release, and takes the new one later as part of the upgrade.
"""

from __future__ import annotations

from cluster.analysis import queries
from cluster.model import steps, upgrade_record, versions
from cluster.model.steps import Steps
from cluster.model.view import View
from cluster.upgrade import preflight, rollout


def is_known_good(view: View, release: str) -> bool:
    """Return True unless the release is the target of an unfinished or failed upgrade."""
    record = rollout.current_record(view)
    return (
        record is None
        or record.phase is upgrade_record.UpgradePhase.FINISHED
        or record.to != release
    )


def members_release(view: View) -> str:
    """Return the release that a joining unit should get from the members, or "" if there is none.

    The result is a release of the lowest minor version that the members run. A release that is not
    the target of an unfinished or failed upgrade is preferred.
    """
    lowest = _lowest_minor(view)
    members = [m for m in view.etcd.members or () if versions.minor_of(m.version) == lowest]
    pairs = [(member, queries.unit_of(view, member)) for member in members]
    found = {
        u.installed.release
        for m, u in pairs
        if u is not None
        and u.installed.release
        and preflight.runs_reported_release(m, u.installed)
    }
    return min(found, key=lambda r: (not is_known_good(view, r), versions.parse(r), r), default="")


def is_compatible(view: View, release: str) -> bool:
    """Return whether a new unit may start with this release alongside the responding members.

    A bundled release must be the members' own, because a refresh alone must not change etcd.
    """
    lowest = _lowest_minor(view)
    if not release or lowest is None:
        return True
    if versions.minor_of(release) != lowest:
        return False
    chosen = is_known_good(view, release) and release not in view.releases.bundled
    return chosen or members_release(view) in ("", release)


def _lowest_minor(view: View) -> versions.MinorVersion | None:
    answered = (versions.minor_of(m.version) for m in view.etcd.members or () if m.version)
    return min(answered, default=None)


def fetch_release(view: View) -> Steps | None:
    """Get the etcd release that the members run, if this unit cannot join with its own release."""
    here = view.releases
    release = "" if is_compatible(view, here.active) else members_release(view)
    if not release:
        return None
    if release in (here.offered, here.previous, *here.bundled):
        return (steps.Switch(release),)
    if queries.own_unit(view).rollout.requested_release != release:
        return (steps.RequestRelease(release),)
    healthy = (u for u in queries.alive_units(view) if queries.is_healthy(view, u.name))
    offers = tuple(
        u.rollout.release_offer
        for u in healthy
        if u.rollout.release_offer and u.rollout.release_offer.release == release
    )
    return (steps.FetchRelease(offers),) if offers else None


def serve_release(view: View) -> Steps | None:
    """Serve this unit's release while another unit requests it.

    Every unit with that release serves it, because the requester cannot know which units are
    reachable and running hooks.
    """
    here = view.releases
    requested = any(
        u.rollout.requested_release == here.active and u.alive
        for u in view.units
        if u.rollout.requested_release
    )
    if not requested or view.disk.token is None:
        return (steps.StopServingRelease(),) if here.served else None
    offer = queries.own_unit(view).rollout.release_offer
    return None if offer and offer.release == here.active else (steps.ServeRelease(here.active),)
