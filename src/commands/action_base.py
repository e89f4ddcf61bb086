"""What all actions share: they parse, call and answer, or say why not in one sentence."""

from __future__ import annotations

import functools
import json
import re
import shlex
import types
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias, TypeVar, cast

import ops

import errors
from hook.context.unit import Node
from hook.run import Charm
from machine import untrusted

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    Shell = TypeVar("Shell", bound="Actions")
    Handler: TypeAlias = Callable[[Shell, ops.ActionEvent], dict[str, Any]]

_WORDS = "true|false|yes|no|on|off|null"
_TEXT = re.compile(rf"(?!(?i:{_WORDS})\Z)([0-9]{{8}}T|[A-Za-z/])[A-Za-z0-9_./-]+")
"""What YAML reads as this very text: paths, names, and ids of backups."""


class RefusedError(errors.Error):
    """The action does nothing; the text says why and what to do."""


REFUSALS = (errors.Error, OSError)
"""Their text is one sentence for the operator."""
_LONGEST = 130_000
"""Bytes of one result: `action-set` takes each as an argument, and Linux none of 128 KiB."""
_COMMANDS = ("run", "cmd")
"""Keys of results that are commands to type."""
_UNBROKEN = 70
"""Characters of a result that Juju prints on one line: it breaks what reaches beyond column 80."""


class Port(Charm, Protocol):
    """What the actions use of a unit's charm."""

    def node(self) -> Node:
        """This unit's parts, as they are now."""
        ...

    def reconcile(self, node: Node, recover: str | None = None) -> None:
        """Bring everything in line that may have moved."""
        ...


class Actions(ops.Object):
    """Actions of one kind."""

    def __init__(self, etcd: ops.CharmBase, port: Port, key: str):
        super().__init__(etcd, key)
        self._etcd = etcd
        self._charm = port

    def observe(self, handlers: Mapping[str, Callable[[ops.ActionEvent], None]]) -> None:
        """Have each action answered by its handler."""
        for name, handler in handlers.items():
            self.framework.observe(self._etcd.on[name].action, handler)

    def refuse_without_lead(
        self, action: str, params: Mapping[str, Any] = types.MappingProxyType({})
    ) -> None:
        """Let only Juju's leader go on.

        Args:
            action: its name.
            params: what it was given; without that the leader would do something else.

        Raises:
            RefusedError: another unit leads.
        """
        if not self._charm.peers.leads():
            known = self._etcd.meta.actions[action].parameters
            given = {k: v for k, v in params.items() if v != known.get(k, {}).get("default")}
            words = " ".join((f"{self._charm.app.name}/leader", action, *typed(given)))
            raise RefusedError(f"the leader does this: juju run {words}")


def answers(handler: Handler[Shell]) -> Callable[[Shell, ops.ActionEvent], None]:
    """A handler whose results, or whose refusal, Juju shows."""

    @functools.wraps(handler)
    def answer(self: Shell, event: ops.ActionEvent) -> None:
        try:
            results = _unbroken(printable(handler(self, event)))
            _refuse_long(results)
            event.set_results(results)
        except REFUSALS as error:
            event.fail(untrusted.printable(str(error)))

    return answer


def _unbroken(results: Mapping[str, Any]) -> dict[str, Any]:
    """Results with a line end after what is long and has a command: Juju breaks none of those.

    Half a command does something else when it is pasted.
    """

    def shown(key: str, value: Any) -> Any:
        if isinstance(value, dict):
            return _unbroken(cast("dict[str, Any]", value))
        typed = key in _COMMANDS or "`" in value
        return f"{value}\n" if typed and len(value) > _UNBROKEN and "\n" not in value else value

    return {key: shown(key, value) for key, value in results.items()}


def _refuse_long(results: Mapping[str, Any]) -> None:
    for key, value in results.items():
        if isinstance(value, dict):
            _refuse_long(cast("dict[str, Any]", value))
        elif (size := len(str(value).encode())) > _LONGEST:
            raise RefusedError(
                f"{key} has {size >> 10} KiB, more than Juju takes from an action: ask for less, "
                "or run `sudo etcd-admin` on the unit, which shows all of it"
            )


def typed(params: Mapping[str, Any]) -> list[str]:
    """Parameters as they are typed behind `juju run`, which reads each value as YAML."""

    def text(value: Any) -> str:
        plain = isinstance(value, str) and _TEXT.fullmatch(value)
        return value if plain else json.dumps(value, ensure_ascii=False)

    return [shlex.quote(f"{name}={text(value)}") for name, value in params.items()]


def moment(params: Mapping[str, Any]) -> tuple[int, str]:
    """The revision that an operator names, or the time."""
    return params.get("revision", 0), str(params.get("time", ""))


def printable(value: Any) -> Any:
    """Results without what steers a terminal, in keys as in values."""
    if isinstance(value, dict):
        results = cast("dict[str, Any]", value)
        return {printable(key): printable(inner) for key, inner in results.items()}
    return untrusted.printable(value, len(value), lines=True) if isinstance(value, str) else value
