"""The state that changes while one hook runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from msgspec import structs

if TYPE_CHECKING:
    from cluster.model.view import Unit
    from etcd.datadir.root import DataRoot
    from hook.context.settings import Settings


class HookState:
    """What the planner's steps and a rejection of options change. It lasts for one hook.

    Attributes:
        me: this unit's record for the peer databag. Steps change it, and the loop publishes it.
        settings: the options in effect. They revert if etcd rejects new ones.
        root: the data root. It changes when the data moves to attached storage.
        me_at_start: `me` as the other units see it. Juju commits changes only when the hook ends.
    """

    def __init__(self, me: Unit, settings: Settings, root: DataRoot):
        self.me = me
        self.settings = settings
        self.root = root
        self.me_at_start = me

    def update_me(self, **changes: Any) -> None:
        """Change fields of `me`, this unit's record for the peer databag."""
        self.me = structs.replace(self.me, **changes)
