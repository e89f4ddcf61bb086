"""Fragments that several operator messages share."""

from __future__ import annotations

import datetime
from collections.abc import Iterable

from cluster.model.mode import Stage
from cluster.model.view import Member, View
from values import juju_run


def action_command(view: View, action: str) -> str:
    """Return the command that runs an action on the Juju leader, in backticks."""
    if view.mode.stage is Stage.PROMOTION and action.startswith(("restore", "recover")):
        action = "promote"  # No client has written yet, and the mirror still has all the data.
    return juju_run.quoted(view.application, action)


def resume_command(application: str) -> str:
    """Return the command that ends a pause, in backticks."""
    return f"`juju config {application} paused=false`"


def force_remove(units: Iterable[str]) -> str:
    """Return the command that removes these units by force, in backticks."""
    return f"`juju remove-unit --force {' '.join(units)}`"


def join_names(names: list[str]) -> str:
    """Join names as `a`, `a and b`, or `a, b and c`."""
    return " and ".join(filter(None, (", ".join(names[:-1]), names[-1])))


def member_label(member: Member) -> str:
    """Return the member's name, or its ID if it has not started and so has no name yet."""
    return member.name or f"the new member {member.id:x}"


def format_time(at: float, layout: str = "%Y-%m-%d %H:%M") -> str:
    """Return a Unix time as text in UTC. `layout` is a format for `strftime`."""
    return f"{datetime.datetime.fromtimestamp(at, datetime.UTC):{layout}} UTC"
