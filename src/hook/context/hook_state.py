"""The state that changes while one hook runs."""

from __future__ import annotations

import dataclasses
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import pathlib

    from cluster.model.view import Disk, Etcd, Member, Unit
    from etcd.datadir.root import DataRoot
    from hook.context.settings import Settings


@dataclasses.dataclass
class HookState:
    """What a hook has learned or changed so far. It is discarded when the hook ends.

    Attributes:
        me: this unit's record for the peer databag. Steps change it, and the loop publishes it.
        settings: the options in effect. They revert if etcd rejects new ones.
        root: the data root. It changes when the data moves to attached storage.
        storage: attached storage that the data has not moved to yet.
        ready: the packages and certificates are installed.
        leads: this unit is the Juju leader.
        real_hook: Juju is running a hook other than `update-status`, and not an action.
        quiet: the event cannot have changed any network address, so the hook reuses the addresses
            that are already published.
        seen: etcd and the disk, as last observed.
        unreachable: for each peer URL that did not respond, when that was, by `time.monotonic`.
        started_at: when the hook began, by `time.monotonic`.
        me_at_start: `me` as the other units see it. Juju commits changes only when the hook ends.
    """

    me: Unit
    settings: Settings
    root: DataRoot
    storage: pathlib.Path | None = None
    ready: bool = False
    leads: bool = False
    real_hook: bool = False
    quiet: bool = False
    seen: tuple[Etcd, Disk] | None = None
    unreachable: dict[str, float] = dataclasses.field(default_factory=dict[str, float])
    started_at: float = dataclasses.field(default_factory=time.monotonic)
    me_at_start: Unit = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        """Keep the initial value of `me`."""
        self.me_at_start = self.me

    @property
    def members(self) -> tuple[Member, ...] | None:
        """The members as last observed, or None if no quorum responded."""
        return self.seen[0].members if self.seen else None

    def update_me(self, **changes: Any) -> None:
        """Change fields of `me`, this unit's record for the peer databag."""
        self.me = dataclasses.replace(self.me, **changes)
