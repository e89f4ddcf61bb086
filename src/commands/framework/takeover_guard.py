"""Rejects the commands that cannot work during a takeover."""

from __future__ import annotations

from typing import TYPE_CHECKING

import errors

if TYPE_CHECKING:
    from commands.framework.host import Host

_UNAVAILABLE = {
    "restore": "the old members cannot be stopped, and would keep serving their data",
    "recover": "the old members cannot be stopped, and could form a second cluster",
    "rotate-ca": "the old members cannot be made to trust another CA",
    "defrag": "it would pause old members, whose disks the charm cannot check",
    **dict.fromkeys(
        ("upgrade", "downgrade", "pre-upgrade-check"),
        "the units must run the same minor version as the old members",
    ),
}
"""Why each of these actions cannot work during a takeover."""


class TakeoverError(errors.Error):
    """The command cannot work during a takeover."""


def check_available(action: str, host: Host) -> None:
    """Raise TakeoverError if the action cannot work because of a takeover."""
    if action in _UNAVAILABLE and host.config.takeover:
        raise TakeoverError(
            f"{action} is not available during a takeover, because {_UNAVAILABLE[action]}. "
            "Nothing was changed. Finish the takeover first, or use an application without the "
            "option take-over"
        )
