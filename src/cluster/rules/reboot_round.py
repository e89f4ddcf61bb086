"""Rules that complete a request for reboots, and end a round that cannot continue.

`cluster.analysis.reboots` explains the round. The reboot itself is in `rolling_restart`.
"""

from __future__ import annotations

from cluster.analysis import reboots
from cluster.model import steps
from cluster.model.steps import Steps
from cluster.model.unit_record import RebootFailure, RebootObstacle
from cluster.model.view import View


def record_boots(view: View) -> Steps | None:
    """Leader: add the boots that units have reported since the action ran to its request."""
    request = view.reboot_request
    if request is None or not request.unreported:
        return None
    completed = request.with_boots(view.units)
    return (steps.RecordReboots(completed),) if completed != request else None


def end_round(view: View) -> Steps | None:
    """End the round if this unit's obstacle will not pass, or has lasted too long."""
    obstacle = reboots.find_obstacles(view).get(view.me)
    if obstacle is None or view.reboot_request is None:
        return None
    asked = obstacle is RebootObstacle.NOT_REBOOTED
    timeout = view.policy.reboot_start if asked else view.policy.reboot_delay
    if obstacle.is_lasting or any(view.elapsed(key) > timeout for key in timer_keys(view)):
        return (steps.EndReboots(RebootFailure(view.reboot_request.id, obstacle)),)
    return None


def timer_keys(view: View) -> tuple[str, ...]:
    """Return the key of the timer that runs while this unit holds up the round.

    A delay does not count while the round would wait anyway, as when the operator has paused the
    charm to update packages.
    """
    obstacle = reboots.find_obstacles(view).get(view.me)
    if obstacle is None or view.reboot_request is None:
        return ()
    if obstacle is RebootObstacle.NOT_REBOOTED:
        return (f"reboot-start:{view.reboot_request.id}",)
    waits_anyway = view.mode.paused or reboots.is_suspended(view)
    return () if waits_anyway else (f"reboot-delay:{view.reboot_request.id}",)


def needs_polling(view: View) -> bool:
    """Return whether this unit must poll, because no event says that its obstacle has passed."""
    return bool(timer_keys(view))
