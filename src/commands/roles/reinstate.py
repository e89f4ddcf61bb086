"""The `reinstate` action: bring a primary back after its standby was promoted by mistake."""

from __future__ import annotations

import time
from collections.abc import Sequence

import msgspec

from backup.catalog import listing, manifest
from backup.catalog.write_access import Claimant
from backup.remote.error_map import RemoteError
from backup.remote.rclone import Remote
from backup.standby import successor
from cluster.model.role_record import Order
from cluster.modes import promotion
from commands.framework import registry
from commands.framework.action_base import ActionError, ActionHost
from hook.reconcile import fast_path
from values import juju_run

_WARNING = (
    "The promoted application must stay stopped. This action cannot stop it, so both would serve\n"
    "Its writes are not copied back. Restart every client that has used it, because this "
    "cluster's revisions are lower"
)
_OVERRIDE = "The parameter force skips this check, but can leave two clusters serving"


class Objections(msgspec.Struct):
    """The reasons to refuse unless the operator forces the action, and further warnings."""

    obstacles: list[str] = msgspec.field(default_factory=list[str])
    warnings: list[str] = msgspec.field(default_factory=list[str])


@registry.action("reinstate")
def _reinstate(host: ActionHost, confirm: bool, force: bool) -> dict[str, str]:
    host.require_leader()
    peers = host.charm.peers
    labels = host.mode.orders
    results = {"overrules": "\n".join(labels)}
    found = Objections()
    if not (confirm and force):  # A remote that hangs must not hold up a forced action.
        found = _check_remotes(host, labels)
        results["obstacles"] = "\n".join(found.obstacles) or "none"
    if peers.proposal():
        found.warnings.append("The restore that the promotion interrupted is cancelled")
    results["warning"] = "\n".join((_WARNING, *found.warnings))
    if not confirm:
        command = juju_run.command(host.application, "reinstate confirm=true")
        return results | {"message": "nothing was changed", "run": command}
    if found.obstacles:
        raise ActionError(
            f"Nothing was changed, because {'; '.join(found.obstacles)}. {_OVERRIDE}"
        )
    peers.set_role_record(peers.role_record().reinstate(labels))
    peers.set_proposal(None)
    peers.set_reboot_request(None)  # Reboots from before the promotion must not resume now.
    fast_path.reconcile_soon(host.node)
    return results | {"message": "The members start on their old data, unless the charm is paused"}


def _check_remotes(host: ActionHost, labels: Sequence[str]) -> Objections:
    peers = host.charm.peers
    backups = host.charm.build_backups(host.node)
    if backups.refusal:
        return Objections([f"the promoted application cannot be checked: {backups.refusal}"])
    remotes = [each for each in (backups.remote(), backups.secondary_remote()) if each]
    orders = [each for each in map(promotion.parse_label, labels) if each]
    with peers.tracking_leadership():
        return check_successors(remotes, orders, Claimant(*peers.identity), time.time())


def check_successors(
    remotes: Sequence[Remote], orders: Sequence[Order], own: Claimant, now: float
) -> Objections:
    """Return what the remotes show of the applications that gave these orders.

    Any standby that has replaced such an application, as in a fail-back, is checked too.
    """
    found = Objections()
    queue = list(orders)
    for order in queue:
        name = f"the promoted application {order.application} in model {order.model}"
        activity: list[successor.SuccessorActivity] = []
        for remote in remotes:
            try:
                activity += successor.find_activity(remote, order, own)
            except RemoteError as error:
                found.obstacles.append(f"{name} cannot be checked: {error}")
        for each in activity:
            if each.replaced_by and each.replaced_by not in queue:
                queue.append(each.replaced_by)
        until = max((each.gone_at for each in activity), default=order.at + successor.FIRST_WRITE)
        if now < until:
            last = max((each.wrote_at for each in activity), default=order.at)
            event = "wrote to the remote" if activity else "was promoted"
            found.obstacles.append(
                f"{name} may be running: it {event} {listing.format_duration(max(now - last, 0))} "
                f"ago. If you have stopped it, try again after {manifest.format_time(until)}"
            )
        elif not any(each.regular for each in activity):
            found.warnings.append(f"The remote does not show whether {name} runs. Check that")
    return found
