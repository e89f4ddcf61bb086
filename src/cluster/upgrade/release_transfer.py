"""Rules by which a unit that joins gets the release that the members run.

Juju hands a new unit what is attached and nothing else. That may be another minor version than the
members', be on trial, or have failed, and a unit that began with it has nothing to go back to. So
the unit asks for theirs, and takes the attached one in its turn.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.analysis import queries
from cluster.model import steps, upgrade_record, versions
from cluster.model.view import View
from cluster.upgrade import preflight, rollout

if TYPE_CHECKING:
    Steps = tuple[steps.Step, ...]


def is_proven(view: View, release: str) -> bool:
    """Whether a release is neither on trial, nor has failed."""
    record = rollout.record_of(view)
    return record is None or record.phase is upgrade_record.Phase.FINISHED or record.to != release


def wanted(view: View) -> str:
    """The lowest release that members run, "" where none of their units has told it."""
    lowest = _lowest_minor(view)
    members = [m for m in view.etcd.members or () if versions.minor_of(m.version) == lowest]
    told = [(member, queries.unit_of(view, member)) for member in members]
    found = {u.release for m, u in told if u is not None and u.release and preflight.runs(m, u)}
    return min(found, key=lambda r: (not is_proven(view, r), versions.parse(r), r), default="")


def fits(view: View, release: str) -> bool:
    """Whether a unit may begin with a release beside the members that answer."""
    lowest = _lowest_minor(view)
    if not release or lowest is None:
        return True
    if versions.minor_of(release) != lowest:
        return False
    return is_proven(view, release) or wanted(view) in ("", release)


def _lowest_minor(view: View) -> versions.MinorVersion | None:
    answered = (versions.minor_of(m.version) for m in view.etcd.members or () if m.version)
    return min(answered, default=None)


def borrow(view: View) -> Steps | None:
    """For a unit that is to join: get the members' release where its own does not fit."""
    here = view.releases
    release = "" if fits(view, here.active) else wanted(view)
    if not release:
        return None
    if release in (here.offered, here.before):
        return (steps.Switch(release),)
    if queries.me(view).borrows != release:
        return (steps.AskFor(release),)
    lenders = (u for u in queries.alive(view) if queries.is_healthy(view, u.name))
    loans = tuple(u.lends for u in lenders if u.lends and u.lends.release == release)
    return (steps.Borrow(loans),) if loans else None


def lend(view: View) -> Steps | None:
    """Serve the release that runs here for as long as a unit asks for it.

    Each unit that runs it does: who asks need not know whose hooks run, or whom it can reach.
    """
    here = view.releases
    asked = any(u.borrows == here.active and u.alive for u in view.units if u.borrows)
    if not asked or view.disk.token is None:
        return (steps.EndLoan(),) if here.lent else None
    loan = queries.me(view).lends
    return None if loan and loan.release == here.active else (steps.Lend(here.active),)
