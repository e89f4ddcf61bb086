"""The files of a support report that can be collected without Juju.

Every file is named here. Nothing is collected by a wildcard, because the directories that hold
the configuration also hold private keys and credentials.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import json
import os
import pathlib
import re
import time
from collections.abc import Callable

import errors
from backup import archiver_status, keeper_files, keeper_status
from cluster.status import repairs
from commands.diagnostics import redaction
from commands.framework.admin_host import AdminHost
from commands.framework.host import Host
from commands.framework.result import CommandResult
from commands.members import alarm_list, health, member_list
from commands.security import certificates
from etcd.admin import formatting
from etcd.server import config as etcd_config
from etcd.server import service
from hook.context import repair_log
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from keeper import systemd_unit
from keeper.maintenance import store as maintenance_store
from machine import journal_log, juju_exec, processes
from tls import store

type Sections = dict[str, Callable[[], str]]
"""Maps the name of each file in the report to a function that returns its content."""

JUJU_LOGS = pathlib.Path("/var/log/juju")
# The maximum number of lines that a report includes from each log.
_MAX_LINES = 20_000
_MAX_LOG_BYTES = 4 << 20  # read from the end of Juju's log
_LOG_TIME = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")
_TIMEOUT = 60.0  # seconds for each program
_UNITS = (service.UNIT, systemd_unit.UNIT, juju_exec.WAKE_UNIT, juju_exec.FAILED_UNIT)
_UNIT_PROPERTIES = "Id,ActiveState,SubState,Result,NRestarts,ActiveEnterTimestamp,MemoryCurrent"
_KERNEL_FILES = ("loadavg", "uptime", "meminfo", "pressure/io", "pressure/cpu", "diskstats")


def for_unit(unit: str, since: float) -> Sections:
    """Return the sections for this unit and its cluster, with `since` seconds of logs."""
    start = time.time() - since
    return {
        "cluster/health.txt": lambda: redaction.clean_message(_ask(health.health)),
        "cluster/members.txt": _members,
        "cluster/endpoints.txt": _endpoints,
        "cluster/alarms.txt": lambda: _ask(alarm_list.alarm_list),
        "status/reason.txt": keeper_files.REASON.read,
        "status/repairs.txt": lambda: redaction.clean_message(repairs.to_text(repair_log.read())),
        "status/keeper.json": functools.partial(_record, keeper_status.FILE.path),
        "status/archive.json": functools.partial(_record, archiver_status.FILE.path),
        "status/maintenance.json": _maintenance,
        "status/certificates.txt": _certificates,
        "status/services.txt": functools.partial(
            _output, "systemctl", "show", f"--property={_UNIT_PROPERTIES}", *_UNITS
        ),
        "config/etcd.conf.yaml": etcd_config.CONFIG.read_text,
        "config/etcd.service": service.UNIT_FILE.read_text,
        "config/start.sh": service.START_SCRIPT.read_text,
        "config/keeper.json": functools.partial(_record, keeper_files.INPUTS.path),
        "config/admin.json": functools.partial(_record, admin_command.CONFIG_FILE.path),
        "logs/etcd.log": lambda: redaction.clean_etcd_log(_journal(service.UNIT, start)),
        "logs/keeper.log": lambda: redaction.clean_message(_journal(systemd_unit.UNIT, start)),
        "logs/charm.log": lambda: redaction.clean_message(_juju_log(unit, start)),
        "logs/steps.log": lambda: redaction.clean_message(
            _journal(journal_log.IDENTIFIER, start, "identifier")
        ),
        "metrics.txt": _metrics,
        "machine/system.txt": _system,
        "machine/disks.txt": functools.partial(_output, "df", "--local", "-hT"),
        "machine/data-files.txt": _data_files,
    }


def _ask(command: Callable[[Host], CommandResult]) -> str:
    return command(AdminHost(AdminConfig.read())).text


def _certificates() -> str:
    """Return the table of certificates, and the records that also have their SANs."""
    found = certificates.list_certificates(store.Store())
    return f"{found.text}\n{json.dumps(found.data, indent=2)}"


def _members() -> str:
    """Return the member list. Without quorum, return one member's own view of it."""
    with contextlib.suppress(errors.EtcdError):
        return _ask(member_list.member_list)
    with AdminConfig.read().client() as client:
        return formatting.member_table(client.members(linearizable=False).members)


def _endpoints() -> str:
    """Return the status of each endpoint, which needs no quorum."""
    with AdminConfig.read().client() as client:
        return formatting.EndpointStatuses(client.statuses()).table()


def _maintenance() -> str:
    """Return the keeper's report on automatic maintenance, without clients' key prefixes."""
    if not maintenance_store.REPORT.exists():
        return f"{maintenance_store.REPORT} does not exist"
    found = json.loads(maintenance_store.REPORT.path.read_text())
    found.pop("contents", None)
    return formatting.to_json(redaction.clean_record(found))


def _metrics() -> str:
    """Return the keeper's metrics page, which includes etcd's metrics.

    If that page is turned off or unavailable, return etcd's own metrics page.
    """
    with AdminConfig.read().client() as client:
        config = keeper_files.read_config()
        if config and config.monitoring.metrics_port:
            url = etcd_config.url(keeper_files.METRICS_HOST, config.monitoring.metrics_port)
            with contextlib.suppress(ValueError, errors.EtcdError):
                return client.metrics(url)
        return client.metrics(client.endpoints[0])


def _record(path: pathlib.Path) -> str:
    if not path.exists():
        return f"{path} does not exist"
    return formatting.to_json(redaction.clean_record(json.loads(path.read_text())))


def _output(*command: str) -> str:
    done = processes.run_tool(command, _TIMEOUT)
    if done.returncode and not done.stdout:
        raise errors.ToolError(f"{command[0]} failed: {done.stderr.strip()}")
    return done.stdout


def _journal(name: str, start: float, field: str = "unit") -> str:
    """Return the newest entries of a service, or of a syslog `identifier`."""
    # Without --reverse, some versions of systemd return the oldest entries after --since.
    options = (
        "--no-pager",
        "--quiet",
        "--utc",
        "--no-hostname",
        "--output=short-iso",
        "--reverse",
    )
    limits = (f"--since=@{max(start, 0):.0f}", f"--lines={_MAX_LINES}")
    return "\n".join(
        reversed(_output("journalctl", f"--{field}={name}", *options, *limits).split("\n"))
    )


def _juju_log(unit: str, start: float) -> str:
    with (JUJU_LOGS / f"unit-{unit.replace('/', '-')}.log").open("rb") as file:
        if file.seek(max(os.fstat(file.fileno()).st_size - _MAX_LOG_BYTES, 0)):
            file.readline()  # Skip the partial line in which the seek ended.
        lines = file.read().decode(errors="replace").split("\n")[-_MAX_LINES:]
    oldest = f"{datetime.datetime.fromtimestamp(max(start, 0), datetime.UTC):%F %T}"
    old = [n for n, line in enumerate(lines) if _LOG_TIME.match(line) and line < oldest]
    return "\n".join(lines[old[-1] + 1 :] if old else lines)


def _system() -> str:
    parts = [f"{' '.join(os.uname())}\n{os.cpu_count()} processors"]
    for command in (("etcd", "--version"), ("rclone", "version"), ("timedatectl",)):
        with contextlib.suppress(errors.ToolError):
            program = str(service.binary("etcd")) if command[0] == "etcd" else command[0]
            parts.append(f"$ {' '.join(command)}\n{_output(program, *command[1:])}")
    for path in ("/etc/os-release", *(f"/proc/{name}" for name in _KERNEL_FILES)):
        with contextlib.suppress(OSError):
            parts.append(f"$ cat {path}\n{pathlib.Path(path).read_text()}")
    return "\n".join(parts)


def _data_files() -> str:
    """Return the names, sizes and times of the files in the data root, but not their content."""
    root = str(service.configured_data_root() or service.DATA_ROOT)
    return _output("find", root, "-maxdepth", "6", "-printf", r"%M %u %12s %TF %TR %p\n")
