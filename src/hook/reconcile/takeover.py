"""Checks whether this unit can join a cluster that is being taken over, and reports the result."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import structs

from cluster.analysis import queries
from cluster.model.generation import TakeoverPhase
from cluster.model.mode import Stage
from cluster.model.unit_record import Failure
from cluster.takeover import preconditions, rules
from cluster.takeover.preconditions import Joiner, Precondition
from etcd.admin import old_cluster
from tls import pem_files

if TYPE_CHECKING:
    from cluster.model.view import Disk, Etcd, Releases
    from cluster.takeover.preconditions import OldCluster
    from hook.context.unit import Node, PreparedNode


def build_report(
    node: PreparedNode, etcd: Etcd, disk: Disk, releases: Releases, credentials_problem: str
) -> Failure | None:
    """Return `ClusterReport.takeover`. Only a unit that has yet to join examines the cluster.

    The report also promises that the unit's certificates suit the phase that it names.
    """
    record = node.peers.generation()
    phase = record.takeover.phase if record and record.takeover else None
    waiting = bool(node.settings.take_over) and node.mode.stage is Stage.BEFORE_TAKEOVER
    if not node.ready or not (waiting or phase):
        return None
    joins = phase in (TakeoverPhase.JOINING, TakeoverPhase.REMOVING) and disk.token is None
    problem = ""
    if (waiting or joins) and not node.peers.dying:
        _, checks = examine(node, etcd, releases, credentials_problem)
        problem = next((check.message for check in checks if not check.ok), "")
    return Failure(rules.report_key(record), problem)


def examine(
    node: Node, etcd: Etcd, releases: Releases, credentials_problem: str
) -> tuple[OldCluster | None, list[Precondition]]:
    """Return the old cluster, or None if it cannot be examined, and the preconditions."""
    if credentials_problem:
        return None, [Precondition("credentials", False, credentials_problem)]
    units = node.peers.units()
    joining = node.takeover
    urls = node.settings.take_over
    if joining is not None:  # Old members may have left since the option was set.
        healthy = (m.client_urls[0] for m in etcd.members or () if m.healthy and not m.learner)
        urls = tuple(healthy)[:1] or joining.endpoints
    cert, key, ca = node.peer_tls_paths()
    try:
        old = old_cluster.survey(
            urls,
            node.admin_tls(),
            pem_files.TLSFiles(ca, cert, key),
            lambda member: not joining or queries.is_old_member(member, node.application, units),
        )
    except old_cluster.SurveyError as error:
        return None, [Precondition("urls", False, str(error))]
    if joining is not None and old.cluster_id != joining.cluster_id:
        message = f"Another cluster now responds at {urls[0]}. Cancel the takeover"
        return None, [Precondition("urls", False, message)]
    # A unit can also fetch the release that other units run.
    available = (
        *releases.bundled,
        *(unit.installed.release for unit in units if unit.installed.release),
    )
    unit = Joiner(
        node.application,
        structs.replace(releases, bundled=available),
        node.settings.quota_bytes,
        node.root.free_bytes(),
    )
    return old, preconditions.check_all(old, unit)
