"""The decorators that make a function a Juju action, an `etcd-admin` command, or both.

The function takes a `Host`, and then the parameters from `actions.yaml` as keyword arguments with
underscores for hyphens. `parameters.read` has checked them. A parameter that has no default in
`actions.yaml` is passed only if the operator gave it.

An action's module has the action's name: `create-backup` is in `commands/*/create_backup.py`.
`_FAMILIES` lists the exceptions.
"""

from __future__ import annotations

import importlib
import pathlib
from typing import TYPE_CHECKING, Any

import msgspec

import errors
from cluster.analysis import conflicts
from cluster.model import actions
from cluster.model.actions import Verdict
from cluster.modes import table
from commands.framework import parameters

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from commands.framework.host import Host
    from commands.framework.parameters import Schema
    from commands.framework.result import CommandResult

    type ActionFunction = Callable[..., CommandResult | dict[str, Any]]


class AdminCommand(msgspec.Struct, frozen=True):
    """A command of `etcd-admin`.

    Attributes:
        function: runs the command. The first line of its docstring is the command's help text.
        action: the action whose parameters the command takes, or "" for none.
        positional: the parameters that are arguments rather than flags, in order.
        extra: the schemas of parameters that the action does not have.
    """

    function: Callable[..., CommandResult]
    action: str
    positional: tuple[str, ...]
    extra: Mapping[str, Schema]

    @property
    def schemas(self) -> Mapping[str, Schema]:
        """The command's parameters. `--output` replaces the action's output format."""
        own: Mapping[str, Schema] = parameters.schemas(self.action) if self.action else {}
        return {
            name: schema
            for name, schema in {**own, **self.extra}.items()
            if not parameters.is_output_format(name, schema)
        }


_FAMILIES = {
    "debug": "report",
    "cancel-take-over": "take-over",
    "finish-take-over": "take-over",
    "downgrade": "upgrade",
    "pause-upgrade": "upgrade",
    "pre-upgrade-check": "upgrade",
    "resume-upgrade": "upgrade",
}
"""Maps each action that has no module of its own to the action whose module it shares."""
_PACKAGE = pathlib.Path(__file__).parents[1]

ACTIONS: dict[str, ActionFunction] = {}
"""The function of each action whose module has been imported. See `load`."""
COMMANDS: dict[str, AdminCommand] = {}
"""The commands of `etcd-admin` by their words, such as `backup list`."""


class ModeError(errors.Error):
    """The application's mode does not allow the command."""


def load(name: str) -> ActionFunction:
    """Import the module of one action, and return the action's function."""
    module = _FAMILIES.get(name, name).replace("-", "_")
    (path,) = _PACKAGE.glob(f"*/{module}.py")
    importlib.import_module(f"commands.{path.parent.name}.{module}")
    return ACTIONS[name]


def check_mode(name: str, host: Host, params: Mapping[str, Any]) -> str:
    """Check the command's declaration against the mode. Return any warning, or "".

    Raises:
        ModeError: the command is refused.
    """
    if actions.ACTIONS[name].always_runs:
        return ""  # Such a command must also work when the mode cannot be read.
    mode = host.mode
    application = host.application
    preview = bool(params.get("dry_run")) or not params.get("confirm", True)
    full = bool(conflicts.select(name, mode, Verdict.IF_FULL)) and _is_full(host)
    if refusal := table.describe_refusal(name, mode, application, preview=preview, full=full):
        raise ModeError(refusal)
    if (warning := table.describe_warning(name, mode, application)) and not host.in_action:
        host.say(f"Warning: {warning}")  # This must come before any prompt for confirmation.
    return warning


def _is_full(host: Host) -> bool:
    try:
        with host.client() as client:
            return any(alarm.kind == "NOSPACE" for alarm in client.alarms())
    except errors.EtcdError:
        return False


def action[ActionT: ActionFunction](name: str) -> Callable[[ActionT], ActionT]:
    """Register an action. Its function takes an `ActionHost`, and may return plain results."""
    if name not in actions.ACTIONS:
        raise KeyError(f"declare {name} in src/cluster/model/actions.py")

    def register(function: ActionT) -> ActionT:
        ACTIONS[name] = function
        return function

    return register


def command[CommandT: Callable[..., CommandResult]](
    action: str, usage: str, **extra: Schema
) -> Callable[[CommandT], CommandT]:
    """Register a command of `etcd-admin`.

    Args:
        action: the action whose parameters the command takes, or "" for none.
        usage: the command's words, and then its positional parameters in upper case, such as
            `backup pin BACKUP-ID LABEL`. The other parameters become flags.
        **extra: the schemas of parameters that the action does not have.
    """
    path = " ".join(word for word in usage.split() if word.islower())
    positional = tuple(word.lower() for word in usage.split() if word.isupper())

    def register(function: CommandT) -> CommandT:
        COMMANDS[path] = AdminCommand(function, action, positional, extra)
        return function

    return register


def shared[CommandT: Callable[..., CommandResult]](
    name: str, usage: str
) -> Callable[[CommandT], CommandT]:
    """Register a function as both the action `name` and a command. See `command` for `usage`."""
    return lambda function: action(name)(command(name, usage)(function))
