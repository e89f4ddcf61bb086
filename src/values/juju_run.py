"""Builds the `juju run` commands that messages and results advise.

`tests/unit/test_documented_commands.py` checks the calls with a literal action against
actions.yaml.
"""

from __future__ import annotations

SLOW = (
    *("compact", "create-backup", "debug", "defrag", "diff-backup", "promote", "report"),
    *("restore", "snapshot", "undelete", "usage", "verify-backup"),
)
"""The actions that can outlast the minute for which `juju run` waits by default."""


def is_slow(action: str) -> bool:
    """Return whether an action, followed by any parameters, needs `--wait`."""
    name, *params = action.split()
    return name in SLOW or (name == "take-over" and "confirm=true" in params)


def command(target: str, action: str) -> str:
    """Return the command that runs an action.

    Args:
        target: a unit, the placeholder `UNIT`, or an application, which stands for its leader.
        action: the action's name, followed by any parameters as shell words.
    """
    unit = target if "/" in target or target == "UNIT" else f"{target}/leader"
    return f"juju run {unit} {action.strip()}{' --wait=1h' if is_slow(action) else ''}"


def quoted(target: str, action: str) -> str:
    """Return `command` in backticks, for use in a sentence."""
    return f"`{command(target, action)}`"
