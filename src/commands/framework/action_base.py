"""The context of a running action, and the formatting of its results."""

from __future__ import annotations

import functools
import re
from typing import TYPE_CHECKING, Any, Protocol, cast

import msgspec
from msgspec import structs

import errors
from cluster.model.mode import Mode
from commands.framework import parameters
from hook.context.unit import Node
from hook.lifecycle.admin_command import AdminConfig
from hook.run import Charm
from machine import untrusted
from values import juju_run
from values.juju_run import format_params

if TYPE_CHECKING:
    import contextlib
    from collections.abc import Callable, Mapping

    import ops

    from backup.admin.operations import Operations
    from etcd.client.api import Client
    from etcd.datadir.root import DataRoot
    from relations.peer.relation import Peers


class ActionError(errors.Error):
    """The request was rejected. The message says why, and what to do."""


EXPECTED_ERRORS = (errors.Error, OSError)
"""Errors that are shown to the operator as a message, without a traceback."""
_MAX_RESULT_BYTES = 130_000
"""`action-set` takes each result as an argument, and Linux limits an argument to 128 KiB."""
_COMMAND = re.compile(r"`|(?<![\w/.-])(?:juju|sudo|etcd-admin|etcdctl) ")
"""Finds a command to type in a result."""
_PRINTED_AS_IS = re.compile(r"(?!.*(?:: | #))[a-zA-Z(].{0,68}[^:\s]")
"""Values that Juju neither wraps at column 80, nor puts in quotes."""


class CharmInterface(Charm, Protocol):
    """The parts of the charm that the action handlers use."""

    peers: Peers

    @property
    def app(self) -> ops.Application:
        """The application."""
        ...

    def build_node(self) -> Node:
        """Build the context of this unit for the current hook."""
        ...

    def reconcile(self, node: Node, recover: str | None = None) -> None:
        """Reconcile the unit.

        If `recover` is a unit name, also start a recovery from quorum loss with that unit's data.
        """
        ...


class ActionHost(msgspec.Struct, dict=True):
    """The `Host` of a Juju action, which also has the charm and the peer relation.

    `given` holds the parameters as Juju passed them. `log` receives progress messages.
    """

    charm: CharmInterface
    action: str
    given: Mapping[str, Any]
    log: Callable[[str], None]
    in_action: bool = True

    @property
    def params(self) -> dict[str, Any]:
        """The checked parameters. See `parameters.read`."""
        return parameters.read(parameters.schemas(self.action), self.given)

    @functools.cached_property
    def node(self) -> Node:
        """This unit's context. It is built on first use."""
        return self.charm.build_node()

    @property
    def config(self) -> AdminConfig:
        """See `Host`. The units include those that are being removed."""
        units = tuple(self.node.peers.units())
        return structs.replace(AdminConfig.from_node(self.node), units=units)

    @property
    def mode(self) -> Mode:
        """See `Host`."""
        return self.node.mode

    @property
    def application(self) -> str:
        """See `Host`."""
        return self.charm.app.name

    @property
    def root(self) -> DataRoot:
        """See `Host`."""
        return self.node.root

    @property
    def caller(self) -> str:
        """See `Host`. Juju does not say who runs an action."""
        return self.charm.unit.name

    def client(self) -> contextlib.AbstractContextManager[Client]:
        """See `Host`."""
        return self.node.client()

    def backups(self) -> Operations:
        """See `Host`."""
        return self.charm.build_backups(self.node).build_operations()

    def expiries(self) -> Mapping[str, float]:
        """See `Host`."""
        return {name: end for name, (_, end) in self.node.certificate_dates().items()}

    def say(self, message: str) -> None:
        """See `Host`."""
        self.log(message)

    def require_leader(self) -> None:
        """Raise ActionError unless this unit is the Juju leader.

        The error message shows the `juju run` command that runs the action on the leader. That
        command includes the parameters, because without them the action could do something else,
        such as restore a different backup. It leaves out `force`, so that the operator first sees
        what would be overridden.
        """
        if not self.charm.peers.is_leader():
            given = parameters.without_defaults(self.action, self.params)
            given.pop("force", None)
            action = " ".join((self.action, *format_params(given)))
            command = juju_run.command(self.charm.app.name, action)
            raise ActionError(f"This must be run on the leader: {command}")


def label_warnings(warning: str) -> list[str]:
    """Return the lines of the result `warning`, as they begin a message."""
    return [f"WARNING: {each.removeprefix('WARNING: ')}" for each in warning.splitlines()]


def format_results(results: dict[str, Any]) -> dict[str, Any]:
    """Return results that Juju accepts and prints safely. Raise ActionError if too large."""
    results = _protect_commands(sanitize_results(results))
    _check_size(results)
    return results


def _protect_commands(value: Any) -> Any:
    """Return results in which Juju prints each value with a command as it is.

    Juju wraps a long line, and doubles the single quotes in a value that it has to quote. It does
    neither in a YAML block, which it uses for a value with a newline and no space before one.
    """
    if isinstance(value, dict):
        results = cast("dict[str, Any]", value)
        return {key: _protect_commands(inner) for key, inner in results.items()}
    if not isinstance(value, str) or not _COMMAND.search(value) or _PRINTED_AS_IS.fullmatch(value):
        return value
    lines = [line.rstrip(" ") for line in value.split("\n")]
    return "\n".join(lines) if len(lines) > 1 else f"{lines[0]}\n"


def _check_size(results: Mapping[str, Any]) -> None:
    for key, value in results.items():
        if isinstance(value, dict):
            _check_size(cast("dict[str, Any]", value))
        elif (size := len(str(value).encode())) > _MAX_RESULT_BYTES:
            raise ActionError(
                f"The result {key} is {size >> 10} KiB, more than Juju accepts from an action. "
                "Request fewer entries, or run `sudo etcd-admin` on the unit, which has no limit"
            )


def sanitize_results(value: Any) -> Any:
    """Replace terminal control characters in the keys and values of action results."""
    if isinstance(value, dict):
        results = cast("dict[str, Any]", value)
        return {sanitize_results(key): sanitize_results(inner) for key, inner in results.items()}
    return untrusted.printable(value, len(value), lines=True) if isinstance(value, str) else value
