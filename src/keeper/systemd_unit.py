"""Installs and configures etcd-keeper: its configuration files and its systemd unit."""

from __future__ import annotations

import pathlib
import shlex

from msgspec import structs

from backup import keeper_files, keeper_status
from backup.catalog.signing import Keys
from backup.remote.settings import RemoteSettings
from etcd.server import service
from keeper import left_folder
from machine import files, processes, sandbox, state_file, systemd

UNIT = "etcd-keeper.service"
ORPHANED_UNIT = "etcd-orphaned.service"
ORPHANED_PATH_UNIT = "etcd-orphaned.path"
"""These two units clean up after a Juju unit that was force-removed (`hook.lifecycle.removal`)."""
ORPHANED_EXIT_CODE = 75
"""The keeper's exit code when its Juju unit was removed. systemd does not restart it then."""
PROMOTION_CHECK_TIMEOUT = 30
"""Seconds for which a primary's etcd waits at boot if the remote does not respond."""
_NO_PROGRAM = 203  # systemd's exit code for a missing executable (systemd.exec)
_REMOVAL_GRACE = 3  # seconds for which the unit's directory must be missing to count as removed
_FIRST_UNPRIVILEGED_PORT = 1024
_HOMES = ("/home", "/root", "/run/user")
_TEMPORARY = ("/tmp/", "/var/tmp/")  # noqa: S108 - the folders that PrivateTmp hides
# The memory limit in bytes for the keeper and its child processes. Memory for the temporary etcd
# that verifies a backup is added to this.
_BASE_MEMORY = 384 << 20


def install(charm_dir: pathlib.Path) -> None:
    """Install the keeper's systemd unit file before the keeper is configured.

    Later hooks then need not wait for systemd to reload its unit files. The unit of a configured
    keeper is left to `ensure`, which also restarts the keeper if the unit has changed.
    """
    if keeper_files.INPUTS.exists():
        return
    workdir = str(service.DATA_ROOT / "backup")
    systemd.ensure_services({UNIT: unit_text(charm_dir, keeper_files.DEFAULT_MEMORY, workdir)})


def ensure(
    charm_dir: pathlib.Path,
    config: keeper_files.Config,
    settings: RemoteSettings | None,
    chosen: RemoteSettings | None,
    keys: Keys,
    copy: RemoteSettings | None = None,
) -> None:
    """Write the keeper's configuration and make sure that it runs.

    Args:
        charm_dir: the charm's directory.
        config: the configuration. Its `charm_dir` and its fingerprints of the secrets are
            filled in here.
        settings: the remote for scheduled backups, or None if there is none.
        chosen: the remote for actions. Actions use a changed remote at once, while the keeper
            stays on the previous remote until the new one has been checked.
        keys: the application's signing keys.
        copy: the secondary remote, or None if there is none.
    """
    files.ensure_dir(keeper_status.FILE.path.parent)
    left_folder.record_move(config.storage.folder, settings, copy)
    # Write the secrets first, because the keeper reads them again when their fingerprints change.
    keeper_files.update(
        keeper_files.SECRETS,
        remote=settings,
        chosen=None if chosen == settings else chosen,
        copy=copy,
        keys=keys or keeper_files.SECRETS.read().keys,
    )
    storage = structs.replace(
        config.storage,
        secrets=str(keeper_files.SECRETS),
        remote=settings.fingerprint if settings else "",
        copy=copy.fingerprint if copy else "",
        keys=keys.fingerprint,
    )
    identity = structs.replace(config.identity, charm_dir=str(charm_dir))
    config = structs.replace(config, identity=identity, storage=storage)
    keeper_files.update(keeper_files.INPUTS, optional_config=config)
    text = unit_text(
        charm_dir,
        config.workspace.memory,
        config.workspace.workdir,
        settings,
        copy,
        metrics_port=config.monitoring.metrics_port,
        has_standby=bool(config.standby.export_fingerprint),
    )
    renewed = systemd.ensure_services({UNIT: text})
    if renewed or not systemd.service_active(UNIT):
        systemd.restart_service(UNIT)


def shell_test_absent(path: pathlib.Path) -> str:
    """Return a shell test that passes only if a path does not exist.

    `! test -e` is not used, because it would also pass on any other error.
    """
    return f"LC_ALL=C stat {path} 2>&1 | grep -q No.such.file"


def unit_text(
    charm_dir: pathlib.Path,
    memory: int,
    workdir: str,
    *remotes: RemoteSettings | None,
    metrics_port: int = 0,
    has_standby: bool = False,
) -> str:
    """Return the text of the keeper's systemd unit.

    The keeper runs as root with few capabilities. It can read files that root owns, but not etcd's
    data or users' files.

    Args:
        charm_dir: the charm's directory.
        memory: the bytes that a verification may use. systemd counts page cache toward the
            limit, and the kernel reclaims that cache when the limit is reached.
        workdir: the keeper's working directory, inside the data root. The sandbox grants write
            access to the parent directory, because `workdir` itself is created by a rename.
        remotes: the remotes, which may be local folders or need local files.
        metrics_port: the port for metrics, or 0 if they are off.
        has_standby: at boot, etcd waits until the keeper has looked for a promotion.
    """
    home = charm_dir.parent
    stop = f"systemctl stop --no-block {service.UNIT}"
    clean = f"systemctl start --no-block {ORPHANED_UNIT}"
    orphaned = f"{shell_test_absent(home)} && sleep {_REMOVAL_GRACE} && {shell_test_absent(home)}"
    keeper = processes.charm_python(charm_dir, "keeper.service", **processes.MALLOC_SETTINGS)
    check = shlex.join(processes.charm_python(charm_dir, "keeper.standby.primary"))
    order = f"Before={service.UNIT}\n" if has_standby else ""
    first = f"ExecStartPre=-timeout {PROMOTION_CHECK_TIMEOUT} {check}\n" if has_standby else ""
    return f"""# Written by the charm; changes made here are lost.
[Unit]
Description=etcd-keeper: backups, monitoring and fencing for etcd
# Not After=etcd: etcd is ready only once it has quorum, and the keeper must report lost quorum.
After=network-online.target
Wants=network-online.target
# The conditions below are checked only once, so wait until the charm's disk is mounted.
RequiresMountsFor={home}
ConditionPathExists={keeper_files.INPUTS}
ConditionPathExists={charm_dir}/src/keeper/service.py
{order}
[Service]
{first}ExecStart={shlex.join(keeper)}
SyslogIdentifier=etcd-keeper
# However the keeper exits, stop etcd if the Juju unit was removed: no hook will do it.
ExecStopPost=-/bin/sh -c 'if {orphaned}; then {stop}; {clean}; fi'
Restart=always
RestartSec=5
# systemd does not check the conditions again before a restart.
RestartPreventExitStatus={ORPHANED_EXIT_CODE} {_NO_PROGRAM}
TimeoutStopSec=20
# Only the keeper gets SIGTERM. It then lets the archiver upload its last segment.
KillMode=mixed
UMask=0077
Nice=10
# Let the archiver return to normal priority: a watch that falls behind is costly for etcd.
LimitNICE=+0
IOSchedulingClass=best-effort
IOSchedulingPriority=7
CPUWeight=20
IOWeight=20
MemoryMax={memory + _BASE_MEMORY}
TasksMax=256
OOMScoreAdjust=300
# If the kernel kills a child for memory, such as the temporary etcd, the keeper continues.
OOMPolicy=continue

StateDirectory={state_file.KEEPER_DIR.name}
RuntimeDirectory={files.MEMORY.name}
RuntimeDirectoryPreserve=yes
{_sandbox(workdir, [each for each in remotes if each], metrics_port)}
[Install]
WantedBy=multi-user.target
"""


def _sandbox(workdir: str, remotes: list[RemoteSettings], metrics_port: int) -> str:
    """Return the systemd settings that sandbox the keeper.

    The keeper gets extra access only if a remote is a local folder or needs local files, or if the
    metrics port is below 1024.
    """
    folders = tuple(dict.fromkeys(folder for each in remotes for folder in each.local_folders))
    read = [path for each in remotes for path in each.local_files]
    caps = ["CAP_NET_ADMIN"]  # to hide the member with a firewall rule
    caps += ["CAP_SETUID", "CAP_SETGID", "CAP_KILL"]  # to run and stop children as another user
    if folders or read:
        caps.append("CAP_DAC_OVERRIDE" if folders else "CAP_DAC_READ_SEARCH")
    if 0 < metrics_port < _FIRST_UNPRIVILEGED_PORT:
        caps.append("CAP_NET_BIND_SERVICE")
    changes = {
        "CapabilityBoundingSet": " ".join(caps),
        "RestrictAddressFamilies": f"{sandbox.STRICT['RestrictAddressFamilies']} AF_NETLINK",
    }
    if any(path.startswith(_HOMES) for path in (*folders, *read)):
        changes["ProtectHome"] = "read-only"
    writable = [str(pathlib.Path(workdir).parent), *map(_nearest_existing, folders)]
    if any(f"{path}/".startswith(_TEMPORARY) for path in (*folders, *read)):
        # A bind mount of a token file would keep showing the old token after it is replaced.
        changes["PrivateTmp"] = "no"
        writable += _TEMPORARY
    return sandbox.unit_settings(writable, **changes)


def _nearest_existing(folder: str) -> str:
    """Return the folder, or else its nearest ancestor, that exists and that a unit can name."""
    path = pathlib.Path(folder)
    while not (str(path).isprintable() and path.exists()) and path.parent != pathlib.Path("/"):
        path = path.parent
    return str(path)
