"""Control the local `etcd.service`, and locate the etcd binaries."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import os
import pathlib
import re
import signal
import time
from collections.abc import Callable

import errors
from cluster.maintenance import blocking
from cluster.model import versions
from cluster.model.view import Service
from etcd import listening
from etcd.datadir import inspection, stamp
from etcd.datadir.root import DataRoot
from etcd.server import config as etcd_config
from etcd.server import connections, hold
from machine import files, juju_exec, libraries, processes, sandbox, state_file, systemd
from machine.state_file import StateFile
from machine.waiting import wait_until

UNIT = "etcd.service"
USER = "etcd"
UNIT_FILE = pathlib.Path("/etc/systemd/system/etcd.service")
START_SCRIPT = pathlib.Path("/etc/etcd/start.sh")
CHECK_SCRIPT_NAME = "check-data.sh"  # next to `START_SCRIPT`
STARTED = pathlib.Path("/run/etcd/started")
UNCHECKED_CONFIG = STARTED.with_name("unchecked.conf.yaml")
"""Exists if the database was too large for etcd's check at this start. The keeper checks it."""
JOINED_CONFIG = STARTED.with_name("joined-ports.conf.yaml")
"""Exists if this etcd is too old for a port for gRPC alone; see `SPLIT_PORTS_FROM`."""
INSTALLED = pathlib.Path("/usr/local/lib/etcd")  # a link to the active release; see `staging`
UNIT_DIR = pathlib.Path(__file__).resolve().parents[4]
"""The Juju unit's directory. It disappears when the unit is removed, even by force."""
DATA_ROOT = state_file.DATA_DIR
KILL_GRACE_SECONDS = 0.4
"""Seconds that etcd gets to exit before it is killed, when all members are stopping.

etcd saves its database every 0.1 s, so this is enough for the last writes.
"""
# This exceeds etcd's longest request timeout, which is 5 s plus twice an election timeout of 50 s.
STOP_SECONDS = 120
_STARTING = ("condition", "start-pre", "start")  # systemd's substates before etcd is ready
_RESTART_REQUEST = StateFile(
    state_file.CONFIG_DIR / "tls/restart-request",
    state_file.TEXT,
    default="",
)
_RESUME = StateFile(files.MEMORY / "resume", state_file.FLAG, default="", folder_mode=0o755)
"""The timer of `stop_temporarily` starts etcd only if this exists."""


def blocks_clients() -> bool:
    """Return whether client access to this unit's current data is blocked."""
    root = configured_data_root()
    with contextlib.suppress(OSError):
        return root is not None and DataRoot(root).blocks_clients()
    return False


def open_to_clients(root: DataRoot, wait: float = 0.0) -> bool:
    """Unblock client access, and return whether it was blocked.

    A running etcd is restarted, unless it was started on hold (see `hold`), which needs no
    restart. If the charm later rolls the restore back, the writes that clients have made since
    this call are lost.

    Wait up to `wait` seconds for a restarted etcd to become ready.
    """
    if hold.was_used():
        blocked = root.unblock_clients() or hold.is_active()
        hold.cancel_request()
        hold.release()
        return blocked
    if not root.blocks_clients():
        return False
    # Stop first: if this process dies midway, the charm finds etcd stopped and starts it.
    ran = stop(last=True)
    root.unblock_clients()
    hold.cancel_request()
    if ran:
        start(wait)
    return True


def ensure_unit(data_root: pathlib.Path) -> bool:
    """Install and enable the systemd unit and its scripts; return whether any of them changed.

    A running etcd is not affected.

    Args:
        data_root: the only directory that etcd may write to.
    """
    check_script = START_SCRIPT.with_name(CHECK_SCRIPT_NAME)
    text = etcd_config.template("etcd.service.j2").render(
        data_root=data_root,
        # An operator may have linked the data root to a folder of any name.
        data_disk=sandbox.quote_path(str(data_root.resolve())),
        home=UNIT_DIR,
        fenced=stamp.FENCE_FILE.path.name,
        config=etcd_config.CONFIG,
        script=START_SCRIPT,
        check_script=check_script,
        user=USER,
        stop_seconds=STOP_SECONDS,
    )
    files.ensure_dir(START_SCRIPT.parent)
    # The scripts are written first, so that the unit never names a missing file.
    check = etcd_config.template("check-data.sh.j2").render()
    changed = systemd.ensure_files(
        {START_SCRIPT: render_start_script(), check_script: check, UNIT_FILE: text}
    )
    # The distribution's package enables the unit only on a first install; a tarball never does.
    if not os.path.lexists(UNIT_FILE.parent / "multi-user.target.wants" / UNIT):
        systemd.systemctl("enable", UNIT, check=False)
    return changed


def render_start_script() -> str:
    """Return the shell script that chooses etcd's configuration and starts it."""
    _env, _flag, *variables = processes.with_clean_environment([], **environment())
    return etcd_config.template(
        "start.sh.j2"
    ).render(
        programs=binary("etcd", must_exist=False).parent,
        environment="' '".join(variables),  # The template has the outer quotes.
        etcd=etcd_config,
        hold=hold,
        closed=inspection.CLOSED_MARKER.path.name,
        watched=_watched_files(),
        started=STARTED,
        listening=listening.RUNNING,
        unchecked=UNCHECKED_CONFIG,
        joined=JOINED_CONFIG,
        split_ports_from=" ".join(versions.dotted(v[1:]) for v in versions.SPLIT_PORTS_FROM),
        small_database=blocking.SMALL_DATABASE,
    )


def environment() -> dict[str, str]:
    """Return the variables that etcd needs on this architecture, even for `--version`."""
    return {"ETCD_UNSUPPORTED_ARCH": "arm64"} if os.uname().machine == "aarch64" else {}


def configured_data_root() -> pathlib.Path | None:
    """Return the data root named in the systemd unit, or None if the charm has written no unit."""
    for line in files.read_or_empty(UNIT_FILE).splitlines():
        if line.startswith("ReadWritePaths="):
            return pathlib.Path(line.partition("=")[2])
    return None


def start(wait: float = 0.0) -> bool:
    """Start etcd and reset systemd's failure count. Return False if etcd was already running.

    Args:
        wait: seconds to wait for etcd to be ready, which needs a quorum. 0 returns at once.
    """
    _cancel_resume()
    until = time.monotonic() + wait
    changed = state() is not Service.RUNNING
    if changed:
        juju_exec.expect_no_kill()
        systemd.systemctl("reset-failed", UNIT, check=False)
        if not wait:
            systemd.systemctl("start", "--no-block", UNIT)
    if wait:
        with contextlib.suppress(errors.ToolError):  # on a timeout, etcd continues to start
            if systemd.systemctl("start", UNIT, timeout=wait, check=False).returncode:
                await_active(until - time.monotonic())  # systemd retries a failed start
    return changed


def stop(*, last: bool = False) -> bool:
    """Stop etcd and wait for it to exit; return whether it was running or had failed.

    If it is the raft leader, etcd first tries to transfer leadership.

    Args:
        last: no other member can take over leadership. A leader would keep trying until its
            request timeout, so etcd is killed after `KILL_GRACE_SECONDS`. That is safe, because
            every acknowledged write is in the WAL.
    """
    _cancel_resume()
    return _stop(last=last)


def stop_temporarily(seconds: float, also_start: str) -> None:
    """Stop etcd, and have systemd start it and another unit after `seconds`, without any hook.

    A call of `start` or `stop` cancels that start, and so does a reboot.

    Raises:
        errors.ToolError: systemd has rejected the timer, and etcd was not stopped.
    """
    _RESUME.write("")
    script = f"rm {_RESUME} && systemctl start --no-block {UNIT} {also_start}"
    systemd.run_later("etcd-resume", seconds, ["sh", "-c", script], "Start etcd again")
    _stop(last=False)


def _cancel_resume() -> None:
    with contextlib.suppress(OSError):  # This must not keep etcd from being fenced.
        _RESUME.remove()


def _stop(*, last: bool) -> bool:
    changed = state() in (Service.RUNNING, Service.FAILED)
    if changed and last:
        systemd.systemctl("stop", "--no-block", UNIT, check=False)
        if not wait_until(lambda: not systemd.service_pids(UNIT), KILL_GRACE_SECONDS, 0.02):
            juju_exec.expect_kill()
            systemd.systemctl("kill", "--signal=KILL", UNIT, check=False)
    systemd.systemctl("stop", UNIT, timeout=STOP_SECONDS + 30, check=changed)
    systemd.systemctl("reset-failed", UNIT, check=False)
    return changed


def force_stop() -> None:
    """Stop etcd at once, and kill it directly if `systemctl` fails.

    `systemctl` can fail because older versions of systemd require more privileges than the caller
    has. After a direct kill, the conditions in the unit file keep systemd from restarting etcd.
    """
    try:
        stop(last=True)
    except errors.ToolError:
        with contextlib.suppress(ProcessLookupError):
            if pid := int(_property("MainPID") or 0):
                os.kill(pid, signal.SIGKILL)


def restart(wait: float = 0.0) -> None:
    """Restart etcd, so that it loads the configuration and binary now on disk."""
    stop()
    start(wait)


def state() -> Service:
    """Return the state of the etcd service.

    An etcd that is waiting for its peers counts as running. It counts as failed if systemd stopped
    retrying, or has restarted it three times and it is still not ready.

    Raises:
        errors.ToolError: `systemctl` failed.
    """
    if not installed() or not UNIT_FILE.exists():
        return Service.ABSENT
    properties = systemd.read_properties(UNIT, "ActiveState", "NRestarts")
    active = properties.get("ActiveState", "")
    restarts = int(properties.get("NRestarts") or 0)
    if active == "failed":
        return Service.FAILED
    if active in ("activating", "reloading"):
        return Service.FAILED if restarts >= 3 else Service.RUNNING
    if active in ("active", "deactivating"):
        return Service.RUNNING
    return Service.STOPPED


def record_restart_request(tls_folder: pathlib.Path, request: str) -> None:
    """Make `needs_restart` true, unless the running etcd has started after this request."""
    if request:
        _RESTART_REQUEST.inside(tls_folder).write(request)


def needs_restart() -> bool:
    """Return whether the running etcd needs a restart to use what is on disk now.

    That covers its configuration, its trusted CAs, its binary, the system libraries, a request for
    a restart, and the CRL if a revoked client may be connected. Certificates and keys do not
    count: etcd reads them again at every handshake.
    """
    try:
        started = files.read(STARTED).split()[0]  # untrusted: the etcd user writes this file
    except (OSError, ValueError, IndexError):
        return False
    current = started == fingerprint()
    return not current or connections.has_overdue_suspect() or bool(libraries.outdated(pids()))


def joins_ports() -> bool:
    """Return whether the running etcd serves everything on both ports, despite `http-port`."""
    return JOINED_CONFIG.exists()


def pids() -> list[int]:
    """Return the process IDs of the etcd service; empty if it is not running."""
    return systemd.service_pids(UNIT) if STARTED.exists() else []


def binary(name: str, must_exist: bool = True) -> pathlib.Path:
    """Return the path of `etcd`, `etcdctl` or `etcdutl`, preferring the active release.

    Raises:
        errors.ToolError: the binary is not installed and `must_exist` is set.
    """
    for folder in (INSTALLED, "/usr/bin", "/usr/local/bin"):
        if (path := pathlib.Path(folder, name)).exists():
            return path
    found = processes.which(name) if must_exist else INSTALLED / name
    if not found:
        raise errors.ToolError(f"{name} is not installed")
    return found


def installed() -> bool:
    """Return whether an etcd binary is installed."""
    return binary("etcd", must_exist=False).exists()


def version(program: pathlib.Path | None = None) -> tuple[int, int, int]:
    """Return the version of an etcd binary, such as (3, 5, 16). The default is the installed one.

    Raises:
        errors.ToolError: the binary does not run or prints no version.
    """
    path = program or binary("etcd")
    try:
        details = path.stat()
    except OSError as error:
        raise errors.ToolError(f"{path} cannot be run: {error.strerror}") from error
    return _version(path, details.st_mtime_ns, details.st_size)


@functools.lru_cache(maxsize=8)
def _version(path: pathlib.Path, changed_ns: int, size: int) -> tuple[int, int, int]:
    del changed_ns, size  # only part of the cache key, so that a replaced binary is run again
    name = path.name if path.name in ("etcdctl", "etcdutl") else "etcd"
    command = [str(path), "--version" if name == "etcd" else "version"]
    completed = processes.run_tool(command, environment=environment())
    pattern = rf"(?im)^{name} version: (\d{{1,9}})\.(\d{{1,9}})\.(\d{{1,9}})"
    match = re.search(pattern, completed.stdout)
    if completed.returncode or not match:
        raise errors.ToolError(
            f"{path} did not print its version", completed.stdout + completed.stderr
        )
    return int(match[1]), int(match[2]), int(match[3])


def _watched_files() -> tuple[pathlib.Path, ...]:
    """Return the CA files, which etcd reads only at start-up, and the request for a restart."""
    cas = (etcd_config.tls_files(name).ca for name in ("peer", etcd_config.GATEWAY))
    return (*cas, _RESTART_REQUEST.inside(etcd_config.TLS).path)


def fingerprint(edit: Callable[[str], str] = str) -> str:
    """Return a digest of the configuration, `_watched_files`, and the binary's size and mtime.

    The `initial-*` options and the start-up hash check are excluded: they affect one start only.
    The start script records the same digest in `STARTED`. With `edit`, the result is the digest
    that the edited configuration would have.
    """
    digest = hashlib.sha256()
    closed = blocks_clients() and not hold.was_used()
    config = etcd_config.CLOSED_CONFIG if closed else etcd_config.CONFIG
    text = etcd_config.strip_startup_options(files.read_or_empty(config))
    digest.update(edit(text).encode())
    for path in _watched_files():
        with contextlib.suppress(OSError):
            digest.update(path.read_bytes())
    with contextlib.suppress(OSError):
        details = binary("etcd", must_exist=False).stat()
        digest.update(f"{details.st_size} {int(details.st_mtime)}\n".encode())
    return digest.hexdigest()


def _property(name: str) -> str:
    return systemd.read_properties(UNIT, name).get(name, "")


def is_on_first_attempt() -> bool:
    """Return whether etcd is queued, starting or running, and has not exited since `start`."""
    found = systemd.read_properties(UNIT, "SubState", "NRestarts", "Job")
    queued = found.get("SubState") == "dead" and bool(found.get("Job"))
    runs = found.get("SubState") in (*_STARTING, "running")
    return queued or (runs and found.get("NRestarts") == "0")


def await_active(wait: float) -> None:
    """Wait up to `wait` seconds for etcd to become ready, which needs a quorum, or to fail."""
    wait_until(lambda: _property("ActiveState") in ("active", "failed"), wait, 0.1)


def await_exit(wait: float) -> bool:
    """Wait up to `wait` seconds for a starting etcd to exit; return whether it did."""
    until = time.monotonic() + wait
    while (phase := _property("SubState")) in _STARTING and time.monotonic() < until:
        time.sleep(0.2)
    return phase not in (*_STARTING, "running")
