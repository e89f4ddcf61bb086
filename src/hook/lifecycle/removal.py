"""Cleans up a machine after its unit is removed. The data stays, but no service or secret does.

Normally the unit's last hook does this. A force-removed unit runs no such hook, so a systemd
service runs the same commands once Juju has deleted the unit's directory. That service is
triggered by a path unit, by the keeper and at every boot. It leaves the data and the owner record
in place.
"""

from __future__ import annotations

import contextlib
import datetime
import logging
import pathlib
import re
import shlex
import subprocess
from collections.abc import Iterator

import errors
from backup import keeper_files
from backup.restore import peer_transfer
from etcd import listening
from etcd.release import install, staging
from etcd.server import config as etcd_config
from etcd.server import hiding, service
from hook.lifecycle import admin_command, machine_owner
from keeper import systemd_unit
from machine import files, juju_exec, libraries, processes, sandbox, state_file, systemd
from tls import client_archive, store

log = logging.getLogger(__name__)

RETAINED_DIR = pathlib.Path("/var/lib/etcd-removed")
"""Holds the data of removed units. Only root can read it."""
_RUNNING = (systemd_unit.UNIT, juju_exec.WAKE_PATH_UNIT, service.UNIT)
_ENABLED = (*_RUNNING, systemd_unit.ORPHANED_UNIT, systemd_unit.ORPHANED_PATH_UNIT)
_UNITS = (*_ENABLED, juju_exec.FAILED_UNIT, juju_exec.WAKE_UNIT)
_WANTS = systemd.SYSTEM_UNITS / "multi-user.target.wants"
_COMMAND_TIMEOUT = 150.0  # seconds; etcd transfers leadership before it stops
_INSTALL_TIMEOUT = 600  # seconds to wait for a running installation
_REMOVAL_DELAY = 3  # seconds that the unit's directory must stay missing


def paths_to_remove() -> tuple[pathlib.Path, ...]:
    """Return every path to delete: secrets, commands, services and the charm's own files."""
    return (
        store.ROOT,
        etcd_config.CONFIG,
        etcd_config.CLOSED_CONFIG,
        listening.HTTP_URLS.path,
        service.START_SCRIPT,
        service.START_SCRIPT.with_name(service.CHECK_SCRIPT_NAME),
        keeper_files.INPUTS.path,
        keeper_files.SECRETS.path,
        *keeper_files.list_old_paths(),  # in case their migration has failed
        libraries.NEEDRESTART_CONFIG,
        admin_command.CONFIG_FILE.path,
        admin_command.ETCDCTL_ENV,
        admin_command.COMMAND,
        client_archive.PATH,
        client_archive.CLASSIC_PATH,
        client_archive.SCRAPER_PATH,
        staging.transfer_tarball(),
        state_file.KEEPER_DIR,
        service.STARTED.parent,
        *(systemd.SYSTEM_UNITS / name for name in _UNITS),
        *(_WANTS / name for name in _ENABLED),  # in case `systemctl disable` failed
    )


def cleanup_commands() -> Iterator[list[str]]:
    """Yield the clean-up commands. Each may fail if it has nothing to do."""
    # A package that is still being installed would start its own etcd once our unit file is gone.
    installs = f"systemctl is-active --quiet {install.INSTALL_UNIT}"
    yield ["timeout", str(_INSTALL_TIMEOUT), "sh", "-c", f"while {installs}; do sleep 1; done"]
    for unit in _RUNNING:
        yield ["systemctl", "disable", "--now", unit]
    yield ["systemctl", "disable", "--now", systemd_unit.ORPHANED_PATH_UNIT]
    served = (peer_transfer.SHARE_UNIT, peer_transfer.RELEASE_UNIT)
    yield ["systemctl", "stop", *served, juju_exec.WAKE_UNIT, "etcd-wake-*.timer"]
    yield ["nft", "delete", "table", *hiding.TABLE.split()]
    alias = [
        "-maxdepth",
        "1",
        "-name",
        admin_command.ALIAS.name,
        "-lname",
        admin_command.COMMAND.name,
    ]
    yield ["find", str(admin_command.ALIAS.parent), *alias, "-delete"]  # only if it is our link
    # The clean-up service also runs these commands. If systemd reloads and finds that service's
    # unit file gone, it skips the remaining commands. So that file is removed last.
    own = [str(folder / systemd_unit.ORPHANED_UNIT) for folder in (systemd.SYSTEM_UNITS, _WANTS)]
    yield ["rm", "-rf", *(path for path in map(str, paths_to_remove()) if path not in own)]
    # Keep the ops databases, which running hooks use.
    yield ["find", str(files.MEMORY), "-mindepth", "1", "!", "-name", "*.db", "-delete"]
    yield [
        "rmdir",
        "--ignore-fail-on-non-empty",
        str(etcd_config.CONFIG.parent),
        str(files.MEMORY),
    ]
    yield ["chmod", "700", str(service.DATA_ROOT)]
    last = (
        ["rm", "-f", *own],
        ["systemctl", "daemon-reload"],
        ["systemctl", "reset-failed", *_UNITS],
    )
    yield ["sh", "-c", "; ".join(map(shlex.join, last))]


def ensure_services(home: pathlib.Path, unit: str) -> None:
    """Install the units that clean up after a forced removal.

    `home` is the unit's directory under Juju's agents directory.
    """
    watch = systemd_unit.ORPHANED_PATH_UNIT
    units = {systemd_unit.ORPHANED_UNIT: unit_text(home, unit), watch: path_text(home)}
    if systemd.ensure_services(units):
        systemd.restart_service(watch)


def path_text(home: pathlib.Path) -> str:
    """Return the text of a systemd path unit that fires when a Juju agent is added or removed.

    The path unit works even if the keeper service is not running.
    """
    return f"""# Written by the charm; changes made here are lost.
[Unit]
Description=Watch for the removal of a unit of etcd

[Path]
PathChanged={home.parent}

[Install]
WantedBy=multi-user.target
"""


def unit_text(home: pathlib.Path, unit: str) -> str:
    """Return the clean-up service, which does nothing if another unit now owns the machine."""
    record = machine_owner.FILE.path
    # The charm's code is gone by then. The script has no character that systemd would interpret.
    script = "import json, sys; sys.exit(json.load(sys.stdin)[sys.argv[1]] != sys.argv[2])"
    names_unit = f'python3 -I -c "{script}" unit {unit} <{record}'
    ours = f"{systemd_unit.shell_test_absent(record)} || {names_unit}"
    check = f"sleep {_REMOVAL_DELAY}; {systemd_unit.shell_test_absent(home)} && {{ {ours}; }}"
    condition = processes.with_clean_environment(["/bin/sh", "-c", check])
    writable = ("/etc", "/usr/local", "/var/lib", "/run", client_archive.PATH.parent)
    steps = "\n".join(
        f"ExecStart=-{shlex.join(processes.with_clean_environment(w))}" for w in cleanup_commands()
    )
    sandboxed = sandbox.unit_settings(
        map(str, writable), CapabilityBoundingSet="CAP_DAC_OVERRIDE", ProtectHome="read-only"
    )
    return f"""# Written by the charm; changes made here are lost.
[Unit]
Description=Clean up after a unit of etcd that Juju has removed
ConditionPathExists=!{home}
RequiresMountsFor={home}

[Service]
Type=oneshot
SyslogIdentifier=%N
ExecCondition={shlex.join(condition)}
{steps}
{sandboxed}
[Install]
WantedBy=multi-user.target
"""


def clean_up_machine(me: machine_owner.MachineOwner) -> str:
    """Clean up in the unit's last hook. Return a message that says where its data is.

    The owner record is deleted last, so that a hook that is killed repeats all the work.
    """
    install.await_install()
    with contextlib.suppress(errors.ToolError):
        service.force_stop()
    for argv in cleanup_commands():
        _run_logged(argv)
    kept = _retain_data(me)
    files.remove(machine_owner.STATE_DIR)
    said: list[str] = []
    if running := [unit for unit in _RUNNING if systemd.service_has_cgroup(unit)]:
        said.append(f"systemd did not stop {' or '.join(running)}, so stop that by hand")
    if kept:
        said.append(
            f"its data is in {kept}, readable only by root. It is lost if Juju destroys this "
            "machine, as it normally does when no other unit is on it"
        )
    return "; ".join(said) or "nothing is left on the machine"


def _run_logged(argv: list[str]) -> None:
    try:
        done = processes.run(argv, _COMMAND_TIMEOUT)
    except (OSError, subprocess.TimeoutExpired) as error:
        log.warning("%s: %s", shlex.join(argv[:3]), error)
    else:
        log.debug("%s: %d %s", shlex.join(argv[:3]), done.returncode, done.stderr.strip())


def _retain_data(me: machine_owner.MachineOwner) -> pathlib.Path | None:
    """Move the data on the machine's own disk aside. Return its path, or None without data."""
    if not machine_owner.has_files(service.DATA_ROOT):
        if not files.is_mount(service.DATA_ROOT):
            files.remove(service.DATA_ROOT)
        return None
    now = datetime.datetime.now(datetime.UTC)
    model = re.sub(r"[^A-Za-z0-9.-]", "-", me.model)
    target = RETAINED_DIR / f"{now:%Y%m%dT%H%M%SZ}-{me.unit.replace('/', '-')}-{model}"
    try:
        files.ensure_dir(RETAINED_DIR, 0o700)
        machine_owner.FORMER_OWNER_FILE.inside(service.DATA_ROOT).write(me)
        files.rename(service.DATA_ROOT, target)
    except OSError as error:  # It is a separate file system, or the disk is full.
        log.warning("Cannot move the data, so it stays in %s: %s", service.DATA_ROOT, error)
        return service.DATA_ROOT
    target.chmod(0o700)
    return target
