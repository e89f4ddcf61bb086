"""The `promote` action: start a standby's cluster, and order the primary to stop."""

from __future__ import annotations

import contextlib
import pathlib
import secrets
import time
from typing import Any

import msgspec
import ops
from msgspec import structs

import errors
from backup.catalog import listing, manifest
from backup.pitr import auth_history
from backup.pitr.recovery_points import RebuildPlan
from backup.remote.error_map import RemoteError
from backup.standby import credentials, mirror
from backup.standby import status as standby_status
from backup.standby.follower import Follower
from backup.standby.survey import PrimarySurvey
from cluster.access.model import ROLE_PREFIX
from cluster.model import rotation_record
from cluster.model.generation import Generation
from cluster.model.mode import Stage
from cluster.model.role_record import Order
from cluster.modes import promotion
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from etcd.offline import snapshot
from etcd.storage import bbolt
from hook.certificates import operator_clients
from hook.context import inheritance
from hook.context.unit import Node
from hook.reconcile import fast_path
from hook.restore import propose, sharing, space_checks
from hook.standby import adoption, export_updates, inheriting
from hook.standby import export as exports
from relations import liveness, s3
from relations.peer.relation import Peers
from tls import inventory
from values import juju_run

ALIVE_PERIOD = 180.0
"""Seconds, plus one archive interval, within which a running primary writes something."""
_NOT_FENCED = "no, because this is a drill"
_FENCED = "yes. The primary is ordered to stop before this cluster lets clients in"
_OVERRIDE = (
    "Resolve the obstacles first. The parameter force overrides them, but can lose writes, or "
    "leave two clusters serving"
)
_USERS_CHANGED = (
    "users or roles changed after the primary's last backup, and those changes will be lost"
)
_OUTDATED = (
    "the export is out of date. Recent changes to client certificates may be lost. If the primary "
    "has replaced its client CA, the previous CA is trusted again, and the new CA is not"
)


class _Preview(msgspec.Struct, frozen=True):
    """What a promotion would do now.

    Attributes:
        point: the state that it would restore.
        highest_revision: the highest revision of the primary that is known.
        obstacles: the reasons to refuse unless the operator forces the promotion.
        order: the order on the remote, if any.
    """

    point: RebuildPlan
    highest_revision: int
    obstacles: list[str]
    warnings: list[str]
    order: Order | None


@registry.action("promote")
def _promote(
    host: ActionHost, confirm: bool, force: bool, planned: bool, rehearsal: bool
) -> dict[str, Any]:
    host.require_leader()
    node = host.node
    rehearsal = rehearsal or node.settings.drill
    given = exports.read(host.charm.model, node)
    is_idle = node.mode.stage is Stage.STANDBY
    if is_idle and inheriting.inherit(node.peers, given, is_drill=node.settings.drill):
        fast_path.reconcile_soon(node)  # No hook has run since the export was granted or changed.
        node = host.charm.build_node()
    backups = host.charm.build_backups(node)
    record = node.peers.role_record()
    follower = Follower(backups.remote(), given.primary, backups.workdir)
    with node.peers.tracking_leadership():
        preview = _preview(follower, node.peers, rehearsal=rehearsal, planned=planned)
        export = export_updates.apply_update(given, follower.update)
        preview.warnings.extend(
            [*export.warnings, *_list_stranded(node, export, is_drill=rehearsal)]
        )
        if copy := backups.secondary_remote():  # It is first used after the promotion.
            preview.warnings.append(copy.describe_missing_files())
        if export.partial:
            preview.obstacles.append("the records of clients are missing, and need a new export")
        if not confirm:
            preview.warnings.append(follower.mirror.check_leases(preview.point))
            results = _preview_results(node, preview, rehearsal=rehearsal, planned=planned)
            return results | _describe_lacking(host, node, export)
        if preview.obstacles and not force:
            raise ActionError(
                f"Not promoted: {'; '.join(preview.obstacles)}. Nothing was changed. {_OVERRIDE}"
            )
        path = follower.mirror.path / "promoted.snapshot"
        built, guessed_ttls = follower.mirror.build(path)
        preview = structs.replace(preview, point=built, warnings=[*preview.warnings, guessed_ttls])
        proposal = _build_proposal(node, follower, preview, path)
        sharing.start_share(node, proposal)
        adoption.adopt(node, export, _charm_users(path), is_drill=rehearsal)
        inheriting.inherit(node.peers, given, is_drill=rehearsal)
        fenced = _NOT_FENCED if rehearsal else _test_fencing(follower)
    application, model, _ = node.peers.identity
    first = proposal.detail.first_revision
    author = secrets.token_hex(8)
    order = Order(application, model, float(int(time.time())), first, author)
    begun = promotion.begin(order, record.promotion, preview.order, writable=fenced == _FENCED)
    node.peers.set_role_record(record.follow(export.folder).promote(None if rehearsal else begun))
    fast_path.invalidate()
    node.peers.set_proposal(proposal)
    node.peers.set_state("withdrawn", "")
    host.charm.unit.status = ops.MaintenanceStatus("Preparing the promotion")
    return {
        **_describe(preview),
        "first-revision": str(first),
        "fenced": fenced,
        "endpoints": ",".join(_list_endpoints(node)),
        "message": "The promotion has started. Follow the progress with juju status",
    }


def _list_endpoints(node: Node) -> list[str]:
    """Return the URLs at which the promoted cluster will serve clients."""
    own = (unit.client_url for unit in node.peers.units() if unit.alive and unit.client_url)
    return list(node.settings.client_urls) or sorted(own)


def _describe_lacking(host: ActionHost, node: Node, export: exports.Export) -> dict[str, str]:
    """Return the result that names the primary's options which this application lacks."""
    model = host.charm.model
    has_relation = bool(liveness.live_relations(model, s3.ENDPOINT))
    lacking = inheriting.list_lacking(node, model.config, export, has_relation=has_relation)
    command = inheritance.format_command(node.application, lacking)
    text = f"the primary had options that this application lacks. To set them, run `{command}`"
    return {"options": text} if lacking else {}


def _list_stranded(node: Node, export: exports.Export, *, is_drill: bool) -> list[str]:
    """Return a warning for each certificate that this standby issued from another CA."""
    bundle = adoption.promoted_cas(node.peers, export, is_drill=is_drill).client.copies
    trusted = {
        rotation_record.short_fingerprint(ca.fingerprint) for ca in inventory.details(bundle)
    }
    return [
        f"the certificate {each.serial} of {each.name} will not work. Issue it again"
        for each, state in operator_clients.certificate_states(node)
        if state == "believed" and each.signer not in ("", *trusted)
    ]


def _preview(
    follower: Follower, peers: Peers, *, rehearsal: bool, planned: bool = False
) -> _Preview:
    """Bring this unit's mirror up to date if the remote responds, and judge the result."""
    status = standby_status.FILE.read()
    survey = None
    obstacles = list[str]()
    try:
        survey = follower.survey()
        _catch_up(follower, survey)
    except RemoteError as error:
        obstacles.append(f"the remote cannot be read, so it may hold newer writes: {error}")
    if (point := follower.mirror.point()) is None:
        why = "; ".join(obstacles) or status.problem(time.time()) or "see juju status"
        raise ActionError(f"This unit has no verified backup yet: {why}. Nothing was changed")
    warnings = [_USERS_CHANGED] if follower.mirror.auth_state(point)[1] else []
    highest = max(point.revision, point.base.highest_revision)
    seen_at = status.primary_seen_at
    outdated = status.export_outdated
    shortfall = status.shortfall
    if survey is not None:
        notice = survey.notice
        shortfall = survey.shortfall(point)
        noticed = notice.highest_revision if notice else 0
        highest = max(highest, noticed, survey.listing.highest_revision)
        seen_at = max(seen_at, survey.last_written)
        outdated = follower.primary.needs_export(notice)
        obstacles += [credentials.MISSING_UPDATE] * follower.primary.lacks_update(notice)
    if not rehearsal:
        obstacles += _check_primary(follower, point, seen_at, planned=planned)
    obstacles += filter(None, [shortfall])
    if survey is not None and not rehearsal:
        rival = survey.describe_rival(peers.role_record().promotion, *peers.identity[:2])
        obstacles += filter(None, [rival])
    warnings += [_OUTDATED] * outdated
    return _Preview(point, highest, obstacles, warnings, survey and survey.order)


def _check_primary(
    follower: Follower, point: RebuildPlan, seen_at: float, *, planned: bool
) -> list[str]:
    """Return the obstacles that come from a primary that may be running.

    An idle primary looks the same whether or not it has clients. So only the operator can say that
    they are stopped, with `planned`. The mirror must then be current, and the order possible.
    """
    period = ALIVE_PERIOD + follower.primary.interval
    silence = max(time.time() - seen_at, 0.0)
    if silence >= period:
        return []
    if not planned:
        ago, left = map(listing.format_duration, (silence, period - silence))
        return [
            f"the primary may be running: it wrote to the remote {ago} ago. If it is gone, try "
            f"again in about {left}"
        ]
    obstacles = list[str]()
    if (lag := seen_at - mirror.complete_until(point)) >= period:
        obstacles.append(
            f"the primary's writes of the last {listing.format_duration(lag)} are not on the "
            "remote. Run create-backup there"
        )
    try:
        follower.documents.test_write()
    except RemoteError as error:
        obstacles.append(f"the primary cannot be ordered to stop: {error}")
    return obstacles


def _catch_up(follower: Follower, survey: PrimarySurvey) -> None:
    """Fetch the newest changes, and a newer backup only if the changes are not enough."""
    follower.fetch_changes(survey)
    if wanted := survey.wanted_backup(follower.mirror.point(), (), only_needed=True):
        # If the backup is damaged, `PrimarySurvey.shortfall` reports what is lost without it.
        with contextlib.suppress(RemoteError, errors.EtcdError):
            follower.fetch_backup(wanted)
        follower.fetch_changes(survey)


def _build_proposal(
    node: Node, follower: Follower, preview: _Preview, path: pathlib.Path
) -> Generation:
    """Check the rebuilt snapshot, and return the generation that restores it."""
    info = snapshot.verify(path, empty=True)
    space_checks.check_quota(node, snapshot.database_size(path))
    detail = propose.file_detail(node, str(path), info)
    if follower.mirror.auth_state(preview.point)[0]:
        extra_state = auth_history.with_authentication(detail.extra_state)
        detail = structs.replace(detail, extra_state=extra_state)
    highest = promotion.highest_revision(
        max(preview.highest_revision, info.revision), preview.order
    )
    return propose.build_proposal(node, structs.replace(detail, first_revision=highest))


def _charm_users(path: pathlib.Path) -> list[str]:
    """Return the users in a snapshot that a charm created. Each has a role with its name."""
    with bbolt.File(path) as file:
        roles = [name.decode(errors="replace") for name in file.rows(b"authRoles")]
    return [role.removeprefix(ROLE_PREFIX) for role in roles if role.startswith(ROLE_PREFIX)]


def _test_fencing(follower: Follower) -> str:
    """Return whether this standby can order the primary to stop, for the operator."""
    try:
        follower.documents.test_write()
    except RemoteError as error:
        return f"no. Keep the primary's machines off, because it would serve clients: {error}"
    return _FENCED


def _describe(preview: _Preview) -> dict[str, Any]:
    point = preview.point
    at = manifest.format_time(mirror.complete_until(point))
    results = {
        "backup-id": point.base.id,
        "revision": str(point.revision),
        "restorable-to": at,
        "lost": f"any write that the primary accepted after {at}",
        "obstacles": "\n".join(preview.obstacles) or "none",
    }
    warning = "\n".join(filter(None, preview.warnings))
    return results | ({"warning": warning} if warning else {})


def _preview_results(
    node: Node, preview: _Preview, *, rehearsal: bool, planned: bool
) -> dict[str, Any]:
    flags = "rehearsal=true " * (rehearsal and not node.settings.drill) + "planned=true " * planned
    flags += "confirm=true"
    run = juju_run.command(node.application, f"promote {flags}")
    message = f"nothing was changed. {_OVERRIDE}" if preview.obstacles else "nothing was changed"
    results = {**_describe(preview), "message": message, "run": run}
    return results | ({"fenced": _NOT_FENCED} if rehearsal else {})
