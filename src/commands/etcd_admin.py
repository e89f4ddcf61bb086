"""Manage the etcd cluster from one of its units. The commands mirror the Juju actions."""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import pathlib
import re
import sys
from collections.abc import Callable, Sequence
from typing import Any, NoReturn

import errors
import progress
from backup.restore import snapshot_file
from cluster.analysis import queries
from cluster.model import generation
from commands.backups import create_backup
from commands.framework import parameters, progress_bar, registry
from commands.framework.admin_host import AdminHost
from commands.framework.parameters import Schema
from commands.framework.result import CommandResult
from commands.members import compact
from commands.recovery import restore_params, restore_wait
from commands.security import certificates
from errors import BackupError
from etcd.admin import formatting
from etcd.datadir.root import DataRoot
from etcd.server import service
from hook.context import progress_file
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from machine import disks, juju_exec, untrusted
from tls import store
from values import durations
from values.invalid import InvalidValueError

_START_WAIT = 20.0  # seconds to wait for etcd to be ready after a restart
# Seconds that the charm has to handle a request, not counting the time to read a snapshot file.
_CHARM_TIMEOUT = 600.0
# The number of times that the charm reads or writes a whole snapshot file to copy and verify it.
_PASSES = 6
_LONGEST_USAGE_ERROR = 600  # characters; enough for the list of all commands
_INTERRUPTED = 130  # the shell's exit code for Ctrl-C
_SHARED = {
    "alarm": ("alarm-disarm", "alarm-list"),
    "backup": (
        "delete-backup", "diff-backup", "list-backups", "pin-backup", "unpin-backup",
        "verify-backup",
    ),
    "endpoint": ("endpoint-status", "endpoints", "health"),
    "member": ("member-list", "member-remove"),
    **{
        name: (name,)
        for name in (
            "defrag", "health", "history", "move-leader", "preview", "snapshot", "undelete",
            "usage",
        )
    },
}  # fmt: skip
"""The actions that their own modules register as commands, by the command's first word.

This module defines the other commands.
"""
_ALIASES = {
    "alarm": ("alarms",),
    "backup": ("b", "backups"),
    "endpoint": ("endpoints",),
    "health": ("cluster-health",),
    "member": ("members",),
    "report": ("debug",),
}
_SHORT_FLAGS = {"namespace": ("-n",), "yes": ("-y",)}
_PATHS = ("file", "path", "save-to", "target")
"""The parameters that are paths. They may be relative to the working directory."""


def _flag(description: str) -> Schema:
    return {"type": "boolean", "default": False, "description": description}


_YES = _flag("Do not ask for confirmation.")
_RESTORE_FLAGS = {
    "wait": _flag("Wait for the outcome, and exit with code 1 if the restore fails."),
    "timeout": {"type": "string", "default": "1h", "description": "Time limit for --wait."},
    "yes": _YES,
}
_REVISION = {**parameters.schemas("compact")["revision"], "type": "integer"}


class DeclinedError(errors.Error):
    """The person at the terminal did not confirm."""


@registry.command("certificates", "certificates")
def _certificates(_: AdminHost) -> CommandResult:
    """List this unit's certificates and CAs."""
    return certificates.list_certificates(store.Store())


@registry.command("compact", "compact REVISION", revision=_REVISION, yes=_YES)
def _compact(
    host: AdminHost, revision: int, physical: bool, force: bool, yes: bool
) -> CommandResult:
    """Discard the history of all keys before a revision."""
    if _must_ask(yes):
        with host.client() as client:
            revision = revision or client.revision()
        _confirm(
            f"This discards the history of all keys before revision {revision}, in the whole "
            "cluster. It cannot be undone, and clients that watch from an older revision must "
            "reread their keys."
        )
    return compact.compact(host, revision, physical, force)


@registry.command("report", "report")
def _report(host: AdminHost, target: str, since: str) -> CommandResult:
    """Save logs and status in a tarball for support, without etcd keys or secrets."""
    from commands.diagnostics import report

    return report.run(generation.unit_name(host.config.member), target, since)


@registry.command("create-backup", "backup create", force=_flag("Ignored. fly-etcd has it."))
def _backup_create(host: AdminHost, force: bool, **params: Any) -> CommandResult:
    """Take a backup now."""
    del force  # Any unit may take a backup.
    return create_backup.create_backup(host, **params)


@registry.command("", "open")
def _open(_: AdminHost) -> CommandResult:
    """Let clients connect to this member after a restore; use it only if the charm cannot."""
    root = service.configured_data_root()
    opened = root is not None and service.open_to_clients(DataRoot(root), _START_WAIT)
    output = f"Client access to this member {'is now' if opened else 'was already'} open"
    return CommandResult(output, {"opened": opened})


@registry.command("restore", "restore BACKUP-ID", **_RESTORE_FLAGS)
@registry.command("restore", "backup restore BACKUP-ID", **_RESTORE_FLAGS)
def _restore(
    host: AdminHost, yes: bool, wait: bool, timeout: str, dry_run: bool, **arguments: Any
) -> CommandResult:
    """Replace all data with a backup, a point in time or a file.

    The charm does the work, because only the Juju leader can start a restore.
    """
    try:
        limit = durations.parse(timeout, bare_unit=1)
    except InvalidValueError as error:
        raise parameters.ParameterError(f"Invalid timeout. {error}") from error
    params = {name.replace("_", "-"): value for name, value in arguments.items()}
    size = _expected_size(params.get("path"), host.config)
    seconds = _CHARM_TIMEOUT + _PASSES * size / queries.DISK_READ_RATE
    if dry_run:
        results = _ask_charm({**params, "dry-run": True}, seconds)
        return CommandResult(results["message"], results)
    if _must_ask(yes):
        params = _confirm_restore(params, seconds)
    results = _ask_charm(params, seconds)
    output = f"the data of revision {results['revision']} into a new cluster"
    if not wait:
        return CommandResult(f"Restoring {output}:\n{results['message']}", results)
    host.say(results["message"])
    with progress.phase("Waiting for all members"), progress.relay(progress_file.read):
        restore_wait.wait(int(results["generation"]), limit)
    return CommandResult(f"Restored {output}", {**results, "outcome": "restored"})


def _expected_size(path: str | None, place: AdminConfig) -> int:
    """Return the expected size in bytes of the snapshot at `path`, or 0 if it is unknown.

    The charm has to verify that many bytes. A packed file is assumed to unpack to at least the
    database quota.
    """
    with contextlib.suppress(OSError):  # the charm reports an unreadable file later
        if path:
            size = pathlib.Path(path).stat().st_size
            return max(size, place.quota) if snapshot_file.is_packed(pathlib.Path(path)) else size
    return 0


def _confirm_restore(params: dict[str, Any], seconds: float) -> dict[str, Any]:
    """Show what would be restored, and return parameters that restore exactly that."""
    planned = _ask_charm({**params, admin_command.PREVIEW_KEY: True}, seconds)
    kept = "deleted afterwards" if params["skip-backup"] else "kept on each unit"
    _confirm(
        f"This replaces all data on {planned['units']} with revision {planned['revision']}. The "
        f"current data is {kept}.\n- " + planned["message"].replace("\n", "\n- ")
    )
    exact = restore_params.pin_source(params, planned)
    return {**exact, admin_command.CONFIRMED_KEY: planned["fingerprint"]}


@registry.command("recover", "recover")
def _recover(_: AdminHost, unit: str, confirm: bool) -> CommandResult:
    """Rebuild the cluster from one unit's data after quorum loss."""
    results = _ask_charm({"action": "recover", "unit": unit, "confirm": confirm}, _CHARM_TIMEOUT)
    lines = [f"{name}: {held}" for name, held in results.get("disks", {}).items()]
    lines.append(results["message"])
    # The charm may suggest a restore instead, which its message explains.
    if found := re.search(r" recover( unit=\S+)? confirm=true", results.get("run", "")):
        named = (found[1] or "").replace(" unit=", " --unit ")
        results["run"] = f"sudo etcd-admin recover{named} --confirm"
        lines.append(f"Nothing was changed. To recover, run: {results['run']}")
    return CommandResult("\n".join(lines), results)


def _must_ask(yes: bool) -> bool:
    """Return whether a person is at a terminal and has not passed `--yes`."""
    return not yes and all(stream and stream.isatty() for stream in (sys.stdin, sys.stdout))


def _confirm(consequence: str) -> None:
    """Ask the person at the terminal whether to continue.

    Raises:
        DeclinedError: the answer was not yes.
    """
    shown = untrusted.printable(consequence, len(consequence), lines=True)
    progress_bar.clear()
    sys.stderr.write(f"{shown}\nContinue? [y/N] ")
    sys.stderr.flush()
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise DeclinedError("not confirmed. Nothing was changed")


def _ask_charm(request: dict[str, Any], seconds: float) -> dict[str, Any]:
    """Run the charm with a request, and return its results."""
    # Do not use the keeper's configuration: a unit that has never had data has none.
    unit = generation.unit_name(AdminConfig.read().member)
    charm_dir = pathlib.Path(__file__).parents[2]
    environment = {admin_command.REQUEST_VARIABLE: json.dumps(request)}
    with progress.phase("Waiting for the charm"), progress.relay(progress_file.read):
        printed = juju_exec.run_hook(unit, charm_dir, environment, seconds)
    return _parse_reply(printed)


def _parse_reply(printed: str) -> dict[str, Any]:
    """Return the results in the last line that the charm printed.

    Raises:
        BackupError: the charm rejected the request, or did not reply.
    """
    try:
        reply: dict[str, Any] = json.loads(printed.splitlines()[-1])
    except (IndexError, ValueError) as error:
        raise BackupError(
            "The charm did not reply. Check juju status and juju debug-log before you try again"
        ) from error
    if "refused" in reply:
        raise BackupError(str(reply["refused"]))
    return reply["results"]


class _Parser(argparse.ArgumentParser):
    """A parser whose errors do not repeat a long argument."""

    def error(self, message: str) -> NoReturn:
        message = parameters.shorten_values(message, re.split(r"[\s'=]", message))
        super().error(untrusted.printable(message, _LONGEST_USAGE_ERROR))


def build_parser(first_word: str = "") -> argparse.ArgumentParser:
    """Return the argument parser.

    If `first_word` begins a shared command, the other shared commands are left out. Importing
    them all would take longer than most commands do.
    """
    for action in _SHARED.get(first_word) or itertools.chain(*_SHARED.values()):
        registry.load(action)
    top = _Parser(prog="etcd-admin", description=__doc__)
    _add_output(top, "table")
    parsers = {"": top}
    menus: dict[str, Any] = {}

    def add(path: str, summary: str) -> argparse.ArgumentParser:
        group, _, name = path.rpartition(" ")
        if group not in menus:
            parent = parsers.get(group) or add(group, f"Commands for {group}s.")
            required = group not in registry.COMMANDS
            menus[group] = parent.add_subparsers(required=required, metavar="COMMAND")
        parsers[path] = menus[group].add_parser(
            name, aliases=_ALIASES.get(path, ()), help=summary, description=summary
        )
        _add_output(parsers[path])
        return parsers[path]

    for path, command in sorted(registry.COMMANDS.items()):
        parser = add(path, (command.function.__doc__ or "").partition("\n")[0])
        parser.set_defaults(command=path)
        for name in dict.fromkeys((*command.positional, *command.schemas)):
            _add_argument(parser, command, name)
    return top


def _add_output(cmd: argparse.ArgumentParser, default: str = argparse.SUPPRESS) -> None:
    """Add the `-o` flag to the main parser or to the parser of a subcommand.

    Only the main parser has a default. A subcommand's default would overwrite a value given
    earlier on the command line.
    """
    cmd.add_argument(
        "-o", "--output", type=str.lower, choices=("table", "json"), default=default,
        help="output format (default: table)",
    )  # fmt: skip


def _add_argument(
    parser: argparse.ArgumentParser, command: registry.AdminCommand, name: str
) -> None:
    """Add a parameter. It has no default here, so that an empty value differs from none."""
    schema = command.schemas[name]
    types = parameters.types(schema)
    default = schema.get("default")
    summary = " ".join(schema["description"].split()).replace("%", "%%")
    options: dict[str, Any] = {"default": argparse.SUPPRESS, "help": summary}
    if types == ["boolean"] and default:
        options |= {"action": "store_false", "help": f"Do not {summary[0].lower()}{summary[1:]}"}
        parser.add_argument(f"--no-{name}", dest=name, **options)
        return
    if types == ["boolean"]:
        options["action"] = "store_true"
    else:
        options["help"] += f" Default: {default}." if default else ""
        options["action"] = "append" if "array" in types else "store"
        options["type"] = _absolute if name in _PATHS else text
        if types == ["integer"]:
            options["type"] = _integer(schema["minimum"], schema.get("maximum", (1 << 63) - 1))
    if name not in command.positional:
        parser.add_argument(*_SHORT_FLAGS.get(name, ()), f"--{name}", dest=name, **options)
    elif name in parameters.declarations()[command.action].get("required", ()):
        parser.add_argument(name, **options)
    else:
        options |= {"nargs": "?", "default": None}
        parser.add_argument(name, **options)


def _absolute(argument: str) -> str:
    """Return a path as an absolute path. An empty path stays empty."""
    return str(pathlib.Path(argument).absolute()) if argument.strip() else argument


def _integer(least: int, most: int) -> Callable[[str], int]:
    """Return an argument type for integers, with the same limits as the action's parameter."""

    def number(text: str) -> int:
        if not least <= int(text) <= most:
            raise argparse.ArgumentTypeError(f"use a number from {least} to {most}, not {text}")
        return int(text)

    return number


def text(argument: str) -> str:
    """Return a command-line argument unchanged, after checking that it is valid UTF-8.

    Raises:
        UnicodeEncodeError: the argument is not UTF-8. `argparse` reports it as an invalid value.
    """
    argument.encode()
    return argument


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command, and return the exit code.

    The code is 1 if the command fails, with the reason on standard error. As with etcdctl, it is
    also 1 if a health check finds the cluster unhealthy.
    """
    words = sys.argv[1:] if argv is None else argv
    args = build_parser(words[0] if words else "").parse_args(words)
    try:
        with progress_bar.reporting():
            result = _run_command(args)
    except (errors.Error, OSError) as error:
        message = parameters.shorten_values(disks.explain(error), vars(args).values())
        sys.stderr.write(f"etcd-admin: {untrusted.printable(message)}\n")
        return 1
    except KeyboardInterrupt:
        sys.stderr.write("etcd-admin: interrupted. An operation that has started may continue\n")
        return _INTERRUPTED
    output = formatting.to_json(result.data) if args.output == "json" else result.text
    if args.output == "json" and output.startswith("["):
        # A JSON array has no place for facts about the whole list, such as that it is truncated.
        facts = (f"{key}: {value}" for key, value in result.results.items() if value)
        sys.stderr.writelines(f"{untrusted.printable(fact)}\n" for fact in facts)
    try:
        sys.stdout.write(untrusted.printable(output, len(output), lines=True) + "\n")
        sys.stdout.flush()
    except BrokenPipeError:  # The reader has exited. Stop Python from flushing again at exit.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0 if result.ok else 1


def _run_command(args: argparse.Namespace) -> CommandResult:
    given = {name: value for name, value in vars(args).items() if value is not None}
    path = given.pop("command")
    _ = given.pop("output")
    command = registry.COMMANDS[path]
    if unknown := sorted(given.keys() - command.schemas.keys()):  # flags of the parent command
        raise parameters.ParameterError(f"`{path}` does not take --{unknown[0]}. Remove the flag")
    keywords = parameters.as_keywords(command.schemas, parameters.read(command.schemas, given))
    host = AdminHost(AdminConfig.read())
    registry.check_mode(command.action or path, host, keywords)
    return command.function(host, **keywords)


if __name__ == "__main__":
    sys.exit(main())
