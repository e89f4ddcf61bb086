"""The base class of the action handlers, and the formatting of their results and errors."""

from __future__ import annotations

import functools
import json
import re
import shlex
import types
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar, cast

import ops

import errors
from hook.context import progress_status
from hook.context.unit import Node
from hook.run import Charm
from machine import untrusted

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    Group = TypeVar("Group", bound="ActionGroup")
    Handler: TypeAlias = Callable[[Group, ops.ActionEvent], dict[str, Any]]

_YAML_KEYWORDS = "true|false|yes|no|on|off|null"
_PLAIN_STRING = re.compile(rf"(?!(?i:{_YAML_KEYWORDS})\Z)([0-9]{{8}}T|[A-Za-z/])[A-Za-z0-9_./-]+")
"""Paths, names and backup IDs that YAML reads as strings without quotes."""


class RefusedError(errors.Error):
    """The request was rejected. The message says why, and what to do."""


EXPECTED_ERRORS = (errors.Error, OSError)
"""Errors that are shown to the operator as a message, without a traceback."""
_MAX_RESULT_BYTES = 130_000
"""`action-set` takes each result as an argument, and Linux limits an argument to 128 KiB."""
_COMMAND_KEYS = ("run", "cmd", "command")
"""Keys of results that hold a command to type."""
_WRAP_LENGTH = 70
"""Juju wraps results at column 80. A value up to this length is not wrapped."""


class CharmInterface(Charm, Protocol):
    """The parts of the charm that the action handlers use."""

    def build_node(self) -> Node:
        """Build the context of this unit for the current hook."""
        ...

    def reconcile(self, node: Node, recover: str | None = None) -> None:
        """Reconcile the unit.

        If `recover` is a unit name, also start a recovery from quorum loss with that unit's data.
        """
        ...


class ActionGroup(ops.Object):
    """A group of related action handlers."""

    def __init__(self, etcd: ops.CharmBase, charm: CharmInterface, key: str):
        super().__init__(etcd, key)
        self._etcd = etcd
        self._charm = charm

    def observe(self, handlers: Mapping[str, Callable[[ops.ActionEvent], None]]) -> None:
        """Register a handler for each action name."""
        for name, handler in handlers.items():
            self.framework.observe(self._etcd.on[name].action, handler)

    def require_leader(
        self, action: str, params: Mapping[str, Any] = types.MappingProxyType({})
    ) -> None:
        """Raise RefusedError unless this unit is the Juju leader.

        The error message shows the `juju run` command that runs the action on the leader. That
        command includes `params`, because without them the action could do something else, such as
        restore a different backup.
        """
        if not self._charm.peers.is_leader():
            known = self._etcd.meta.actions[action].parameters
            given = {k: v for k, v in params.items() if v != known.get(k, {}).get("default")}
            command = " ".join((f"{self._charm.app.name}/leader", action, *format_params(given)))
            raise RefusedError(f"This must be run on the leader: juju run {command}")


def action_handler(handler: Handler[Group]) -> Callable[[Group, ops.ActionEvent], None]:
    """Wrap a handler so that it sets the action's results, or fails it on an expected error."""

    @functools.wraps(handler)
    def wrapper(self: Group, event: ops.ActionEvent) -> None:
        try:
            with progress_status.reporting(self.model.unit, event.log):
                results = _prevent_wrapping(sanitize_results(handler(self, event)))
            _check_size(results)
            event.set_results(results)
        except EXPECTED_ERRORS as error:
            event.fail(untrusted.printable(str(error)))

    return wrapper


def _prevent_wrapping(results: Mapping[str, Any]) -> dict[str, Any]:
    """Append a newline to each long result that contains a command.

    Juju prints such a value as a YAML block, without wrapping it. A wrapped command would be
    pasted as two different commands.
    """

    def protect(key: str, value: Any) -> Any:
        if isinstance(value, dict):
            return _prevent_wrapping(cast("dict[str, Any]", value))
        has_command = key in _COMMAND_KEYS or "`" in value
        wraps = len(value) > _WRAP_LENGTH and "\n" not in value
        return f"{value}\n" if has_command and wraps else value

    return {key: protect(key, value) for key, value in results.items()}


def _check_size(results: Mapping[str, Any]) -> None:
    for key, value in results.items():
        if isinstance(value, dict):
            _check_size(cast("dict[str, Any]", value))
        elif (size := len(str(value).encode())) > _MAX_RESULT_BYTES:
            raise RefusedError(
                f"The result {key} is {size >> 10} KiB, more than Juju accepts from an action. "
                "Request fewer entries, or run `sudo etcd-admin` on the unit, which has no limit"
            )


def format_params(params: Mapping[str, Any]) -> list[str]:
    """Return action parameters as shell words for `juju run`, which parses each value as YAML."""

    def text(value: Any) -> str:
        plain = isinstance(value, str) and _PLAIN_STRING.fullmatch(value)
        return value if plain else json.dumps(value, ensure_ascii=False)

    return [shlex.quote(f"{name}={text(value)}") for name, value in params.items()]


def recovery_point_params(params: Mapping[str, Any]) -> tuple[int, str]:
    """Return the `revision` and `time` parameters, as 0 and "" if they are not given."""
    return params.get("revision", 0), str(params.get("time", ""))


def sanitize_results(value: Any) -> Any:
    """Replace terminal control characters in the keys and values of action results."""
    if isinstance(value, dict):
        results = cast("dict[str, Any]", value)
        return {sanitize_results(key): sanitize_results(inner) for key, inner in results.items()}
    return untrusted.printable(value, len(value), lines=True) if isinstance(value, str) else value
