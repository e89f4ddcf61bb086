"""The parts of the `health` report that depend on this machine."""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from cluster.model import generation, upgrade_record, versions
from etcd.release import staging
from etcd.server import host
from values import juju_run

if TYPE_CHECKING:
    from etcd.admin.health import Health


def add_to(health: Health, member: str) -> Health:
    """Return the report with this machine's faults and releases."""
    application = generation.unit_name(member).partition("/")[0]
    remedy = describe_upgrade(health.version, application)
    return dataclasses.replace(health, host_problem=host.find_problem(), upgrade_remedy=remedy)


def describe_upgrade(version: str, application: str) -> str:
    """Return how to upgrade to a supported release that this machine already has, or ""."""
    packaged = staging.follows_package()
    release = staging.bundled()[-1] if packaged and staging.bundled() else staging.staged()
    target = upgrade_record.version_of(release)
    if not versions.is_later(target, version) or versions.outdated_warning(target):
        return ""
    command = juju_run.quoted(application, "upgrade")
    advice = f"etcd {target} is available. To preview the upgrade, run {command}"
    if packaged:
        advice += ". If etcd-source is set to package, first set it to bundled"
    return advice
