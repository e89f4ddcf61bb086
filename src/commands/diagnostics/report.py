"""The `report` command: one tarball about this unit, for a support request.

A report is needed most when things are broken. A section that cannot be collected is therefore
only noted in the tarball, and the others are still written.
"""

from __future__ import annotations

import datetime
import io
import itertools
import json
import os
import pathlib
import tarfile
import time
from typing import TYPE_CHECKING, Any

import msgspec

import errors
import progress
from backup.remote import credentials
from commands.diagnostics import redaction, report_sections
from commands.framework import registry, saved_files
from commands.framework.result import CommandResult
from etcd.admin import formatting
from machine import files, processes
from values import durations
from values.invalid import InvalidValueError

if TYPE_CHECKING:
    from commands.diagnostics.report_sections import Sections
    from commands.framework.action_base import ActionHost, CharmInterface

_README = """\
Support report of {unit}, created at {now:%Y-%m-%dT%H:%M:%SZ}. The logs cover the last {since}.

It holds no etcd keys or values, private keys, passwords or credentials. Text that could hold any
of these is replaced by {redacted}. It does hold addresses, host names and the names of remotes.
"""
_STATUS_TIMEOUT = 60.0  # seconds


class ReportError(errors.Error):
    """No report was written."""


@registry.action("report")
@registry.action("debug")
def _report(host: ActionHost, target: str, since: str) -> CommandResult:
    return run(host.charm.unit.name, target, since, _juju_sections(host.charm))


def run(unit: str, target: str, since: str, more: Sections | None = None) -> CommandResult:
    """Write a report, and return its path and a command that fetches it.

    The directory `target` is created if necessary, and no file in it is overwritten. The logs go
    back for the duration `since`. `more` has the sections that only the caller can collect.

    Raises:
        ReportError: a parameter is invalid, or the file cannot be written.
    """
    directory = pathlib.Path(target)
    seconds = _parse_since(since)
    if not directory.is_absolute():
        raise ReportError(f"target {target!r} is not an absolute path. No report was written")
    now = datetime.datetime.now(datetime.UTC)
    stem = f"report-{unit.replace('/', '-')}-{now:%Y%m%d-%H%M%S}"
    try:
        with files.open_directory_safely(directory, create=True) as parent_fd:
            contents, missing = _collect(
                {**(more or {}), **report_sections.for_unit(unit, seconds)}
            )
            readme = _README.format(
                unit=unit,
                now=now,
                since=durations.format_seconds(seconds),
                redacted=credentials.REDACTED,
            )
            readme += "".join(f"\n{name} is missing: {why}" for name, why in missing.items())
            tarball = _pack(stem, {"README.txt": readme, **contents})
            path = directory / _save(tarball, stem, parent_fd)
    except OSError as error:
        raise ReportError(
            f"Cannot write to {directory}: {error.strerror}. No report was written. Choose "
            "another target, such as /run if the disk is full"
        ) from error
    command = saved_files.fetch_command(unit, path)
    message = f"Saved {path}, {formatting.format_size(len(tarball))}"
    results = {"path": str(path), "size": str(len(tarball)), "command": command}
    if missing:
        results["missing"] = ", ".join(missing)
        message += ". Some parts are missing, and its README.txt says why"
    results["message"] = message
    return CommandResult(f"{message}\nTo fetch it, run: {command}", results, results)


def _parse_since(text: str) -> float:
    try:
        seconds = durations.parse(text.strip().removesuffix(" ago"))
    except InvalidValueError as error:
        raise ReportError(f"Invalid since {text!r}. {error}") from error
    if seconds < 1:
        raise ReportError(f"Invalid since {text!r}. Use a duration such as 2h or 7d")
    return seconds


def _collect(sections: Sections) -> tuple[dict[str, str], dict[str, str]]:
    """Return the content of each section, and the reason for each one that is missing."""
    contents: dict[str, str] = {}
    missing: dict[str, str] = {}
    with progress.phase("Collecting the report", len(sections), "files") as phase:
        for name, collect in phase.track(sections.items()):
            try:
                contents[name] = collect()
            except Exception as error:
                missing[name] = redaction.clean_message(f"{type(error).__name__}: {error}")
    return contents, missing


def _pack(folder: str, contents: dict[str, str]) -> bytes:
    """Return a compressed tarball of the report's files, with secrets removed.

    Every file passes through this function, so removing secrets here cannot miss a file.
    """
    secrets = list(redaction.read_secrets())
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz", compresslevel=6) as tarball:
        for name, text in contents.items():
            data = f"{credentials.remove(text, secrets).strip()}\n".encode(errors="replace")
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size = len(data)
            entry.mtime = int(time.time())
            tarball.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def _save(tarball: bytes, stem: str, parent_fd: int) -> str:
    """Write a new private file into an open directory, and return its name."""
    taken = set(os.listdir(parent_fd))
    names = (f"{stem}{f'-{number}' if number else ''}.tar.gz" for number in itertools.count())
    name = next(name for name in names if name not in taken)
    descriptor = os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent_fd)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(tarball)
            if owner := saved_files.home_owner(parent_fd):
                os.fchown(descriptor, *files.owner_ids(owner))
            file.flush()
            os.fsync(file)
        os.fsync(parent_fd)
    except OSError:
        os.unlink(name, dir_fd=parent_fd)
        raise
    return name


def _juju_sections(charm: CharmInterface) -> Sections:
    """Return the sections. None needs a `Node`, which invalid options or a lost disk prevent."""
    return {
        # Collect the status first, before the action adds its own progress to it.
        "juju/status.json": lambda: _statuses(charm),
        "juju/options.json": lambda: _options(charm),
        "juju/peers.json": lambda: _peers(charm),
    }


def _statuses(charm: CharmInterface) -> str:
    """Return this unit's status as text. On the leader, add the other units' statuses."""
    model = charm.model
    own = charm.model.unit.status
    found: dict[str, Any] = {
        "juju-version": str(model.juju_version),
        "model": model.name,
        "leader": model.unit.is_leader(),
        "status": {"status": own.name, "message": own.message},
        "relations": [
            f"{relation.name}:{relation.id} {relation.app.name}"
            for relations in model.relations.values()
            for relation in relations
        ],
    }
    # Call `status-get` directly, because ops omits the statuses of the other units.
    if found["leader"]:
        command = ["status-get", "--application", "--include-data", "--format=json"]
        done = processes.hook_tool(command, _STATUS_TIMEOUT)
        found |= {} if done.returncode else json.loads(done.stdout)
    return formatting.to_json(redaction.clean_record(found))


def _options(charm: CharmInterface) -> str:
    """Return the options. Those of type `secret` hold only the secret's ID."""
    options = charm.model.config.items()
    return formatting.to_json({name: redaction.clean_option(value) for name, value in options})


def _peers(charm: CharmInterface) -> str:
    """Return the state in the peer relation as JSON.

    This covers the current cluster, any proposed restore or recovery, any upgrade, the restart
    lock, and the data that each unit has published about itself.
    """
    peers = charm.peers
    records = {
        "generation": peers.generation(),
        "proposal": peers.proposal(),
        "upgrade": peers.upgrade(),
        "restart-lock": peers.restart_lock(),
        **{unit.name: unit for unit in peers.units()},
    }
    plain = msgspec.to_builtins(records, enc_hook=str)
    return json.dumps(redaction.clean_record(plain), indent=2)
