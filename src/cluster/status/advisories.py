"""The advisories that follow from the planner's view of a healthy cluster."""

from __future__ import annotations

from collections.abc import Iterator

from cluster.analysis import queries, wording, zones
from cluster.ca import rotation
from cluster.model import advisory, versions
from cluster.model.advisory import Advisory, Topic
from cluster.model.view import View
from cluster.status import reboot_messages, repairs
from cluster.upgrade import rollout


def list_advisories(view: View) -> tuple[Advisory, ...]:
    """Return the advisories on the members, their releases and their CAs."""
    return advisory.rank(
        [
            *(Advisory(Topic.ROTATION, each) for each in rotation.describe_progress(view)),
            *reboot_messages.list_advisories(view),
            *_check_restarts(view),
            Advisory(Topic.REPAIR, repairs.status_note(view)),
            *_check_release(view),
            *_check_mixed_versions(view),
            Advisory(Topic.ZONES, zones.warning(view.etcd.members or (), view.units)),
            *_check_size(view),
        ]
    )


def _check_restarts(view: View) -> Iterator[Advisory]:
    """Name the units that have yet to restart, unless a CA rotation reports that itself."""
    pending = [unit.name for unit in queries.alive_units(view) if unit.etcd.stale]
    if pending and not rotation.needs_restarts(view):
        yield Advisory(
            Topic.RESTART,
            f"restart pending on {wording.join_names(pending)}",
            "The members restart one at a time, each when the cluster can spare it",
        )


def check_builds(view: View) -> Iterator[Advisory]:
    """Name the units that still run a faulty build of etcd. This applies in every state."""
    units = queries.alive_units(view)
    if names := [unit.name for unit in units if unit.installed.release in versions.FAULTY_BUILDS]:
        yield Advisory(
            Topic.FAULTY_BUILD,
            f"etcd on {wording.join_names(names)} is a faulty build that can hang at 250 watches",
            "Its JSON gateway allows 250 open requests, and so does each gRPC connection. The "
            "charm replaces it with the same version, unless a pause or upgrade-policy=none "
            f"prevents that. For details, run {wording.action_command(view, 'upgrade')}",
        )


def _check_release(view: View) -> Iterator[Advisory]:
    own = queries.own_member(view)
    outdated = versions.outdated_warning(own.version) if own else ""
    for each in rollout.list_advisories(view):
        if outdated and each.topic is Topic.NEW_RELEASE:
            outdated += f"; {each.message}"  # That release is the remedy.
        else:
            yield each
    yield Advisory(Topic.OUTDATED, outdated)


def _check_mixed_versions(view: View) -> Iterator[Advisory]:
    """Name the members that run a different etcd version than this unit has installed."""
    installed = view.etcd.installed
    running: dict[str, list[str]] = {}
    for member in view.etcd.members or ():
        if member.version and installed and member.version != installed:
            running.setdefault(member.version, []).append(wording.member_label(member))
    for version, names in sorted(running.items()):
        yield Advisory(
            Topic.MIXED_VERSIONS,
            f"{wording.join_names(names)} {'runs' if len(names) == 1 else 'run'} etcd {version}, "
            f"but {view.me} has {installed} installed",
            f"To preview an upgrade, run {wording.action_command(view, 'upgrade')}",
        )


def _check_size(view: View) -> Iterator[Advisory]:
    """Warn of two members, unless Juju is about to add or remove a unit."""
    if view.planned == len(view.etcd.members or ()) == 2:
        yield Advisory(
            Topic.TWO_MEMBERS,
            f"two members survive no failure. Run `juju add-unit {view.application}`",
            "If either member stops, even for a restart, the other has no quorum",
        )
