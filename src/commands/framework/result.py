"""The result of a command, from which an action or `etcd-admin` makes its output."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from cluster.model.view import Member
from etcd.admin import formatting

_LONG_JSON = 100_000  # characters; Juju accepts about 128 KiB in one result


class CommandResult(msgspec.Struct, frozen=True):
    """The result of an operation, in each output form.

    Attributes:
        text: a table or a message, for people.
        data: the JSON output.
        results: additional results of the action.
        output_key: the result key that holds the table or the JSON, or "" if the action has none.
        ok: False if the operation found a problem. `etcd-admin` then exits with code 1.
    """

    text: str
    data: Any
    results: Mapping[str, Any] = msgspec.field(default_factory=dict[str, Any])
    output_key: str = ""
    ok: bool = True

    def as_results(self, form: str | None = None) -> dict[str, Any]:
        """Return the action's results. `form` is the action's `format` parameter."""
        text = formatting.to_json(self.data) if form == "json" else self.text
        if form == "json" and len(text) > _LONG_JSON:
            text = json.dumps(self.data, separators=(",", ":"), sort_keys=True)
        output = {self.output_key: text} if self.output_key else {}
        return {**output, **self.results}


def member_result(member: Member, key: str, text: str) -> CommandResult:
    """Return the result of a change to one member. The action has the member under `key`."""
    results = {key: {"name": member.name, "id": f"{member.id:x}"}}
    return CommandResult(text, formatting.member_records([member]), results)
