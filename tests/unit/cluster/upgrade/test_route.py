"""Routes through the bundled releases, and which of their upgrades start by themselves."""

from __future__ import annotations

import pytest

from cluster import plan as planner
from cluster.model import steps
from cluster.model.advisory import Topic
from cluster.model.unit_record import DiskFacts
from cluster.model.upgrade_record import Upgrade, UpgradePhase
from cluster.model.view import Disk, Releases
from cluster.upgrade import preflight, rollout
from support.any_record import replace
from unit.cluster import views
from unit.cluster.upgrade.rollout_views import JOINS, newcomer, route_problem
from unit.cluster.upgrade.route_views import (
    BUNDLED,
    EARLY,
    LATEST,
    USUAL,
    V34,
    V35,
    V36,
    V37,
    cluster,
)


@pytest.mark.parametrize(
    ("runs", "offered", "route"),
    [
        (V34, "", USUAL),
        (EARLY, "", USUAL),
        (V34, V37, (*USUAL, V37)),
        (V36, V36, (LATEST,)),
        ("3.6.15-b", V36, (V36,)),
        (V35, V36, (V36,)),
        ("3.5.33-r", "3.6.15-r", ("3.6.15-r",)),
        (EARLY, "3.5.17-p", ("3.5.17-p",)),
        (V36, V35, (V35,)),
    ],
)
def test_route_passes_the_checks(runs: str, offered: str, route: tuple[str, ...]):
    view = cluster(runs, offered)
    assert preflight.route(view) == route
    assert not any(check.problem for check in preflight.run_checks(view))


def test_too_early_release_has_no_safe_route():
    assert "attach etcd 3.4.38" in route_problem(cluster("3.4.10-p"))


def test_move_waits_until_every_unit_is_refreshed():
    assert preflight.route(views.changed(cluster(V34), 2, bundled=())) == ()


@pytest.mark.parametrize(
    ("runs", "offered", "policy", "to"),
    [
        (EARLY, "", "minor", ""),
        (EARLY, "3.6.15-r", "minor", ""),
        (V34, "3.5.34-r", "minor", ""),
        ("3.6.15-b", V36, "patch", V36),
        ("3.6.15-b", V36, "none", ""),
        ("3.5.34-b", V36, "patch", V35),
        (V35, V36, "patch", ""),
        (V35, V36, "minor", V36),
        ("3.6.19-b", V36, "minor", ""),
        (V37, V36, "minor", ""),
        (V36, V36, "minor", ""),
        ("3.7.4-b", LATEST, "patch", LATEST),
    ],
)
def test_refresh_starts_only_what_policy_allows(runs: str, offered: str, policy: str, to: str):
    started = (steps.RecordUpgrade(Upgrade(1, runs, to, generation=1)),)
    assert planner.plan(cluster(runs, offered, policy)).steps == (started if to else ())


def test_status_names_the_command_only_on_the_package():
    assert "`juju run etcd/leader upgrade`" in planner.plan(cluster(EARLY)).advisories[0].message
    assert "upgrade" not in str(planner.plan(cluster(EARLY, EARLY)).advisories)
    assert not planner.plan(cluster("3.6.19-b", V36)).advisories


def after_first_upgrade(offered: str, data: str, **changes: object) -> tuple[steps.Step, ...]:
    """Return the leader's step when all members have run 3.5 for a while, on the way to 3.6."""
    record = Upgrade(1, V34, V35, UpgradePhase.ROLLING, generation=1, goal=V36)
    view = cluster(V35, offered)
    view = replace(
        view,
        upgrade=replace(record, **changes),
        releases=replace(view.releases, data=data),
    )
    timers = ((rollout.healthy_timer_key(view), view.now - 60),)
    return rollout.advance(replace(view, timers=timers)) or ()


@pytest.mark.parametrize("paused", [False, True])
def test_next_upgrade_follows_the_cluster_version(paused: bool):
    assert after_first_upgrade(V36, "3.4.0", paused=paused) == ()
    following = Upgrade(2, V35, V36, generation=1, paused=paused)
    assert after_first_upgrade(V36, "3.5.0", paused=paused) == (steps.RecordUpgrade(following),)


@pytest.mark.parametrize(("offered", "reason"), [(V37, ""), (V36, "etcd/1: it panics")])
def test_route_ends_after_failure_or_new_goal(offered: str, reason: str):
    (step,) = after_first_upgrade(offered, "3.5.0", reason=reason)
    assert isinstance(step, steps.RecordUpgrade)
    assert (step.record.number, step.record.phase) == (1, UpgradePhase.FINISHED)


@pytest.mark.parametrize(
    ("runs", "expected"),
    [
        (V36, JOINS),
        ("3.6.15-b", ["RequestRelease"]),
        ("3.6.19-b", ["RequestRelease"]),
        (V35, ["Switch"]),
    ],
)
def test_new_unit_joins_with_the_members_release(runs: str, expected: list[str]):
    view = newcomer(cluster(runs, V36, "none"), V36)
    view = replace(view, releases=Releases(V36, V36, bundled=BUNDLED))
    assert views.do(view) == expected


@pytest.mark.parametrize(
    ("attached", "hides"), [("3.6.18-r", True), (LATEST, False), (V37, False)]
)
def test_old_resource_is_cured_by_an_empty_file(attached: str, hides: bool):
    problem = preflight.run_checks(cluster(attached, attached))[0].problem
    assert problem
    assert ("juju attach-resource etcd etcd=./none.tar.gz" in problem) is hides


@pytest.mark.parametrize(("runs", "route"), [(LATEST, (V36,)), (V36, ())])
def test_downgrade_returns_to_the_default_without_a_resource(runs: str, route: tuple[str, ...]):
    assert preflight.route(replace(cluster(runs, runs), downgrade=True)) == route


@pytest.mark.parametrize(("runs", "to"), [(V36, LATEST), (LATEST, V36)])
def test_only_a_failed_move_between_bundled_releases_is_an_advisory(runs: str, to: str):
    view = cluster(runs, runs)
    assert not planner.plan(view).advisories
    failed = Upgrade(1, runs, to, UpgradePhase.FAILED, reason="it panics", generation=1)
    (advisory,) = planner.plan(replace(view, upgrade=failed)).advisories
    assert advisory.topic is Topic.FAILED_UPGRADE


def test_new_unit_takes_the_release_of_its_volume():
    view = views.fresh(1, disk=Disk(token="old", facts=DiskFacts(1, 5, 5)), leader=False)
    here = Releases(V36, LATEST, data="3.7.0", bundled=BUNDLED)
    assert planner.plan(replace(view, releases=here)).steps == (steps.Switch(LATEST),)
    assert views.do(replace(view, releases=replace(here, data="3.6.0"))) == []


def test_empty_unit_returns_to_the_default_after_a_preview_of_later_data():
    here = Releases(LATEST, V36, bundled=BUNDLED)
    view = views.fresh(bootstrap_blocker="the folder has backups", releases=here)
    assert planner.plan(view).steps == (steps.Switch(V36),)


@pytest.mark.parametrize(
    ("runs", "asked", "allowed"),
    [
        (V36, "", False),
        (V36, "3.7", True),
        (V36, " v3.7.5", True),
        (V36, "3.6.18", False),
        ("3.6.15-b", "", True),
        ("3.6.15-b", "3.7", False),
    ],
)
def test_only_a_named_version_moves_beyond_the_default(runs: str, asked: str, allowed: bool):
    assert (preflight.check_goal(cluster(runs, V36), asked) == ()) is allowed
