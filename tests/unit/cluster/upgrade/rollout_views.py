"""Build views of a cluster that changes its etcd release."""

from __future__ import annotations

from typing import Any

from cluster.model import upgrade_record
from cluster.model.upgrade_record import Upgrade
from cluster.model.view import Disk, Releases, Service, View
from cluster.upgrade import preflight, rollout
from support.any_record import replace
from unit.cluster import views

OLD, NEW, NEXT = "3.5.35-a", "3.5.36-b", "3.6.16-c"
Phase = upgrade_record.UpgradePhase


def cluster(me: int = 0, to: str = NEW, **values: Any) -> View:
    """Return a view of three healthy units that run `OLD` and have staged `to`."""
    units = tuple(views.unit(n, release=OLD, staged=to, member_id=100 + n) for n in range(3))
    members = (views.member(n, version=upgrade_record.version_of(OLD)) for n in range(3))
    base = views.view(me, units=units, etcd=views.etcd(me, *members), releases=Releases(OLD, to))
    return replace(base, **values)


def in_phase(view: View, phase: Phase, *done: int, settled: bool = True) -> View:
    """Return the view with an upgrade in this phase, and these units on the new release."""
    record = Upgrade(1, OLD, view.units[0].installed.staged, phase, generation=1)
    members = list(view.etcd.members or ())
    for number in done:
        values = {
            "release": record.to,
            "staged": "",
            "previous_release": OLD,
            "checked_upgrade": 1,
            "released_lock": number,
        }
        view = views.changed(view, number, **values)
        members[number] = replace(members[number], version=upgrade_record.version_of(record.to))
    for number in {0, 1, 2} - set(done):
        view = views.changed(view, number, checked_upgrade=1 if phase is Phase.ROLLING else 0)
    etcd = replace(view.etcd, members=tuple(members))
    view = replace(view, upgrade=record, etcd=etcd)
    since = ((rollout.healthy_timer_key(view), view.now - 60 * settled),)
    return replace(view, timers=since)


JOINS = ["AddLearner", "Join", "CatchUp"]


def newcomer(view: View, has: str) -> View:
    """Return the same cluster as seen by a new fourth unit that has this release."""
    own = views.unit(3, token=None, started=False, last_started=0)
    etcd = replace(view.etcd, service=Service.STOPPED, local_id=None)
    return replace(
        view,
        me=own.name,
        leader=False,
        units=(*view.units, own),
        disk=Disk(),
        etcd=etcd,
        releases=Releases(has, has),
    )


def route_problem(view: View) -> str:
    """Return why the pre-upgrade checks find no safe route, or "" if they find one."""
    return next(check.problem for check in preflight.run_checks(view) if "route" in check.name)
