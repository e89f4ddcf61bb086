"""The `undelete` action, which adds the `juju run` command that confirms a preview."""

from __future__ import annotations

from typing import Any

from commands.backups import undelete
from commands.framework import registry
from commands.framework.action_base import ActionHost
from values import juju_run
from values.action_params import format_params


@registry.action("undelete")
def _undelete(host: ActionHost, time: str = "", **params: Any) -> dict[str, Any]:
    request = undelete.Request(time_text=time, **params)
    results = undelete.run(undelete.site_of(host), request).as_results()
    if not request.confirm:
        selection = " ".join(format_params(request.selection_params()))
        action = f"undelete revision={results['revision']} {selection} confirm=true"
        results["run"] = juju_run.command(host.node.unit, action)
    return results
