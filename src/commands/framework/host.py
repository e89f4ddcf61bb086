"""The unit that a command runs on, as both an action and `etcd-admin` provide it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from cluster.model.mode import Mode

if TYPE_CHECKING:
    import contextlib
    from collections.abc import Mapping

    from backup.admin.operations import Operations
    from etcd.client.api import Client
    from etcd.datadir.root import DataRoot
    from hook.lifecycle.admin_command import AdminConfig


class Host(Protocol):
    """What a command may use without knowing whether it runs under Juju.

    Attributes:
        in_action: whether the command is a Juju action. No hook can run until it ends.
    """

    in_action: bool

    @property
    def config(self) -> AdminConfig:
        """The cluster's units, endpoints and quota, and the name of this unit's member."""
        ...

    @property
    def mode(self) -> Mode:
        """The application's mode."""
        ...

    @property
    def application(self) -> str:
        """The application's name."""
        ...

    @property
    def root(self) -> DataRoot:
        """This unit's data."""
        ...

    @property
    def caller(self) -> str:
        """The unit's name, with the name of the person who runs the command if that is known."""
        ...

    def client(self) -> contextlib.AbstractContextManager[Client]:
        """Connect to the cluster. The first endpoint is this unit's member."""
        ...

    def backups(self) -> Operations:
        """Return the operations on the backups and local snapshots."""
        ...

    def expiries(self) -> Mapping[str, float]:
        """Return the Unix time at which each certificate and CA expires."""
        ...

    def say(self, message: str) -> None:
        """Show a progress message to the operator."""
        ...
