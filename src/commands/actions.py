"""Runs the registered function of a Juju action, or of a request from `etcd-admin`."""

from __future__ import annotations

import contextlib
import json
import logging
import os
import sys
from collections.abc import Mapping
from typing import Any

import ops

from commands import classic
from commands.framework import action_base, parameters, registry
from commands.framework.action_base import ActionHost, CharmInterface
from commands.framework.result import CommandResult
from hook.context import progress_status
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import disks, untrusted
from tls import client_archive

log = logging.getLogger(__name__)


def run_action(
    charm: CharmInterface, event: ops.ActionEvent, function: registry.ActionFunction | None
) -> None:
    """Run an action, and report its results or its error. None means its registered function."""
    name = event.handle.kind.removesuffix("_action").replace("_", "-")
    try:
        with _replacing_tarball(name, event.params):
            host = ActionHost(charm, name, event.params, event.log)
            results = _run(host, function or registry.load(name))
            event.set_results(action_base.format_results(results))
    except action_base.EXPECTED_ERRORS as error:
        message = parameters.shorten_values(disks.explain(error), event.params.values())
        event.fail(untrusted.printable(message))


def _replacing_tarball(
    action: str, given: Mapping[str, Any]
) -> contextlib.AbstractContextManager[None]:
    """Return `client_archive.replacing` for an action that issues credentials.

    It is applied here, because a parameter or the mode can be refused before the action's function
    runs.
    """
    match action:
        case "generate-client-certificates" if given.get("metrics"):
            return client_archive.replacing(client_archive.SCRAPER_PATH)
        case "generate-client-certificates":
            return client_archive.replacing(client_archive.PATH)
        case "package-client-credentials":
            return client_archive.replacing(client_archive.CLASSIC_PATH)
        case _:
            return contextlib.nullcontext()


def run_admin_request(charm: CharmInterface) -> None:
    """Handle a restore or recover request from `etcd-admin`, and print the reply as JSON."""
    params = json.loads(os.environ[admin_command.REQUEST_VARIABLE])
    name = "recover" if params.pop("action", "") == "recover" else "restore"
    try:
        reply = {"results": _run(ActionHost(charm, name, params, log.info), registry.load(name))}
    except action_base.EXPECTED_ERRORS as error:
        reply = {"refused": disks.explain(error)}
    else:
        # If the file cannot be written now, the next hook writes it or reports the error.
        with contextlib.suppress(OSError):
            node = charm.build_node()
            # Update the file that `etcd-admin restore --wait` polls.
            admin_command.ensure(node.charm_dir, AdminConfig.from_node(node))
    sys.stdout.write(json.dumps(reply) + "\n")


def _run(host: ActionHost, function: registry.ActionFunction) -> dict[str, Any]:
    """Check an action's parameters, call its function, and return the action's results."""
    params = host.params
    keywords = parameters.as_keywords(parameters.schemas(host.action), params)
    keywords = classic.convert_keywords(host.action, keywords)
    warning = registry.check_mode(host.action, host, keywords)
    with progress_status.reporting(host.charm.unit, host.log):
        result = function(host, **keywords)
    if isinstance(result, CommandResult):
        result = classic.add_results(host, result).as_results(params.get("format"))
    if warning:
        result["warning"] = "\n".join(filter(None, (result.get("warning"), warning)))
    if "run" in result and "message" in result:
        result["message"] = _complete_preview(result)
    return result


def _complete_preview(results: Mapping[str, Any]) -> str:
    """Return a preview's message, with the warnings first and the command last.

    Juju prints results in alphabetical order, which would put `warning` after `run`.
    """
    message = results["message"]
    new = (each for each in results.get("warning", "").splitlines() if each not in message)
    warnings = action_base.label_warnings("\n".join(new))
    in_place = max(results) == "run" or results["run"] in message
    command = [] if in_place else ["To continue, run:", results["run"]]
    return "\n".join([*warnings, message, *command])
