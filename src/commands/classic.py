"""The parameter forms and result keys that scripts for the classic etcd charm rely on.

That charm returned etcdctl's text in the key `output`, and scripts search it for phrases. Here,
each phrase is derived from the action's own result, so it appears only when it is true.

`restore` has no `backup.*` keys, because it returns before any unit has set its data aside.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any

from msgspec import structs

import errors
from cluster.model import versions
from commands.framework.parameters import ParameterError
from values import classic_options, durations
from values.invalid import quote

if TYPE_CHECKING:
    from commands.framework.action_base import ActionHost
    from commands.framework.result import CommandResult


def convert_keywords(action: str, keywords: dict[str, Any]) -> dict[str, Any]:
    """Return an action's arguments, with the revision of `compact` converted from text.

    Raises:
        ParameterError: the revision is not a number.
    """
    if action != "compact":
        return keywords
    text = str(keywords["revision"])
    if (revision := durations.whole_number(text)) is None:
        raise ParameterError(
            f"Invalid revision {quote(text)}. Nothing was compacted. Use a whole number"
        )
    return {**keywords, "revision": revision}


def add_results(host: ActionHost, result: CommandResult) -> CommandResult:
    """Return an action's result with the classic charm's keys added."""
    results = dict(result.results)
    match host.action:
        case "health":
            results["output"] = result.text.partition("\n")[0]  # the verdict
            channel = str(host.charm.model.config.get(classic_options.CHANNEL, ""))
            if advice := _describe_channel(channel.strip(), results.get("version", "")):
                results["channel-advice"] = advice
        case "alarm-list":
            results["output"] = "\n".join(
                f"memberID:{int(each['member'], 16)} alarm:{each['alarm']}" for each in result.data
            )
        case "defrag":
            results["output"] = "\n".join(
                f"Finished defragmenting etcd member[{each['member']}]" for each in result.data
            )
        case "alarm-disarm" | "compact":
            results["output"] = result.text
        case "snapshot":
            # The file is saved, so return its path even if etcd has just stopped responding.
            with contextlib.suppress(errors.EtcdError), host.client() as client:
                results["snapshot"] = {**results["snapshot"], "version": client.status().version}
        case _:
            return result
    return structs.replace(result, results=results)


def _describe_channel(channel: str, running: str) -> str:
    """Return a message if `channel` is set and does not name the running minor version."""
    if not running or channel.lower() in ("auto", ""):
        return ""
    if versions.minor_of(channel) == versions.minor_of(running):
        return ""
    return (
        f"channel is {quote(channel)}, but the cluster runs etcd {running}. This option selects "
        "no release, so you can reset it. The etcd resource or etcd-source selects the release"
    )
