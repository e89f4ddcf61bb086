"""Run the charm without a Juju event: on a timer, on request, or when etcd fails.

Juju runs `juju-exec` before any queued event, and a call cannot be withdrawn. So timers and
requests only create a file. One service waits until Juju has stopped running hooks, and makes the
call unless one of those hooks has done the work. It never has two calls waiting.
"""

from __future__ import annotations

import contextlib
import pathlib
import shlex
import shutil
import subprocess
import time
import types
from collections.abc import Mapping

import errors
from machine import files, hook_lock, processes, sandbox, state_file, systemd
from machine.state_file import Durability, StateFile

FAILED_UNIT = "etcd-failed.service"
WAKE_UNIT = "etcd-wake.service"
WAKE_PATH_UNIT = "etcd-wake.path"
WAKE = StateFile(
    files.MEMORY / "wake",
    state_file.FLAG,
    default="",
    durability=Durability.IN_PLACE,
)
DUE = StateFile(
    files.MEMORY / "wake-due",
    state_file.FLAG,
    default="",
    durability=Durability.IN_PLACE,
)
KILLED = StateFile(
    files.MEMORY / "etcd-killed",
    state_file.FLAG,
    default="",
    durability=Durability.IN_PLACE,
)

_REQUEST_WAIT = 60.0  # seconds
_KILL_SELF = '/usr/bin/python3 -Ic "import os; os.kill(os.getpid(), 9)"'
"""A command that kills its own process, so a shell that runs it with `exec` dies of a signal.

`kill $$` would not work in a unit file, because systemd reads `$$` as `$`.
"""
_START_ETCD_IF_HOOK_FAILED = (
    '[ "$$SERVICE_RESULT" != success ] && [ "$$SERVICE_RESULT" != exec-condition ] && '
    "sleep 60 && "
    "{ systemctl --quiet is-failed etcd.service || "
    "systemctl show --property=InactiveExitTimestampMonotonic etcd.service | "
    "grep -qx InactiveExitTimestampMonotonic=0; } && "
    "systemctl reset-failed etcd.service && systemctl --no-block start etcd.service"
)
"""A shell command that restarts a failed etcd if the charm's hook could not run.

etcd must not wait for the charm, because Juju may be down for days. The command also starts an
etcd that has been `inactive` since boot because its disk appeared too late. If the charm itself
stopped etcd, the service is in neither state and stays stopped.
"""


def schedule_hook(seconds: float, unit: str) -> None:
    """Run the charm's `update-status` hook after `seconds`, instead of any scheduled earlier.

    With 0 seconds, this is `trigger_hook`, so a later call cannot postpone the hook.

    Raises:
        errors.ToolError: systemd rejected the timer.
    """
    processes.run_tool(["systemctl", "stop", f"{_timer_prefix(unit)}-*.timer"])
    _remove(DUE)
    if seconds <= 0:
        trigger_hook()
        return
    touch = ["/usr/bin/touch", str(DUE)]
    systemd.run_later(_timer_prefix(unit), seconds, touch, f"Request a scheduled hook of {unit}")


def trigger_hook() -> None:
    """Run the charm soon, by creating a file that systemd watches. This needs no privileges.

    The keeper cannot ask systemd directly, which may reject a service without `CAP_SYS_ADMIN`.

    Raises:
        errors.ToolError: the file cannot be written.
    """
    try:
        WAKE.write("")
    except OSError as error:
        raise errors.ToolError(f"{WAKE} cannot be written: {error.strerror}") from error


def clear_requests() -> None:
    """Drop the requests for a hook that are waiting, because this hook is about to reconcile.

    If one has waited long, its watcher may have failed or been stopped, so start that again.
    """
    if any(map(_is_overdue, (WAKE, DUE))):
        with contextlib.suppress(errors.ToolError):  # `update-status` still runs the charm.
            systemd.systemctl("reset-failed", WAKE_PATH_UNIT, WAKE_UNIT, check=False)
            systemd.systemctl("start", "--no-block", WAKE_PATH_UNIT)
    _remove(WAKE)
    _remove(DUE)


def _is_overdue(request: StateFile[str, str]) -> bool:
    try:
        return time.time() - request.path.stat().st_mtime > _REQUEST_WAIT
    except OSError:
        return False


def expect_kill() -> None:
    """Keep the next failure of etcd from running a hook. Call this before killing etcd."""
    with contextlib.suppress(OSError):  # The failure then only costs a hook.
        KILLED.write("")


def expect_no_kill() -> None:
    """Let every failure of etcd run a hook again, even if etcd exited before it was killed."""
    _remove(KILLED)


def _remove(request: StateFile[str, str]) -> None:
    with contextlib.suppress(OSError):  # A request that stays only costs a hook.
        request.remove()


def render_condition() -> str:
    """Return a shell command that waits for Juju, and succeeds if it can then take a request."""
    return f"{hook_lock.render_wait()}; [ -e {WAKE} ] || [ -e {DUE} ] && rm -f {WAKE} {DUE}"


def ensure_trigger_units(unit: str, charm_dir: pathlib.Path) -> bool:
    """Install the systemd units that run a hook when etcd fails or `trigger_hook` is called.

    Return whether any unit file changed.
    """
    program, *words = processes.with_clean_environment(_command(unit, dispatch_script(charm_dir)))
    # systemd expands `%` and `$` in a command line.
    quoted = [shlex.quote(word).replace("%", "%%").replace("$", "$$") for word in words]
    run = f"Type=oneshot\nSyslogIdentifier=%N\nExecStart={program} {' '.join(quoted)}\n"
    # Juju's agent runs the hook itself. Only `juju-exec` and the conditions write here.
    writable = ["/var/lib/juju", "/var/log/juju", str(files.MEMORY)]
    head = "# Written by the charm; changes made here are lost.\n"
    units: dict[str, str] = {}
    units[FAILED_UNIT] = (
        f"{head}[Unit]\nDescription=Run a hook of {unit} after etcd failed\n\n[Service]\n"
        f"ExecCondition={_shell(f'! rm {KILLED} 2>/dev/null')}\n{run}"
        f"ExecStopPost=-+/bin/sh -c '{_START_ETCD_IF_HOOK_FAILED}'\nTimeoutStopSec=120\n"
        f"{sandbox.unit_settings(writable)}"
    )
    # If the trigger file is created again while the hook runs, systemd runs another hook.
    units[WAKE_UNIT] = (
        f"{head}[Unit]\nDescription=Run a requested hook of {unit}\nStartLimitIntervalSec=0\n\n"
        f"[Service]\nExecCondition={_shell(render_condition())}\n{run}"
        f"{sandbox.unit_settings(writable)}"
    )
    units[WAKE_PATH_UNIT] = (
        f"{head}[Unit]\nDescription=Watch for requests to run a hook of {unit}\n\n"
        f"[Path]\nPathExists={WAKE}\nPathExists={DUE}\n\n[Install]\nWantedBy=multi-user.target\n"
    )
    changed = systemd.ensure_services(units)
    if changed:
        systemd.systemctl("restart", WAKE_PATH_UNIT)
    return changed


def _shell(script: str) -> str:
    """Return a command line for a systemd unit that runs `script`, which must have no `$`."""
    return shlex.join(processes.with_clean_environment(["sh", "-c", script]))


def run_hook(
    unit: str, charm_dir: pathlib.Path, environment: Mapping[str, str], timeout: float = 600.0
) -> str:
    """Run the charm's `update-status` hook and return its output. Never call this from a hook.

    `environment` has extra variables for the hook, which must not contain secrets. `timeout` is in
    seconds, and includes the wait for other hooks.

    Raises:
        errors.ToolError: the hook could not run, failed, or timed out. After a timeout, Juju may
            still run it.
    """
    command = _command(unit, dispatch_script(charm_dir, environment))
    try:
        return processes.check_output(command, timeout)
    except errors.ToolError as error:
        if not isinstance(error.__cause__, subprocess.TimeoutExpired):
            raise errors.ToolError(
                f"this command needs Juju, which could not run the charm: {error}. If `juju "
                "status` does not respond, bring the controller back first. Otherwise see "
                f"`juju debug-log --replay --include {unit}`"
            ) from error
        raise errors.ToolError(
            f"the charm did not respond within {timeout:.0f} s. Juju may still run the request "
            "after the current hook. Check `juju status` before you try again"
        ) from error


def dispatch_script(
    charm_dir: pathlib.Path, environment: Mapping[str, str] = types.MappingProxyType({})
) -> str:
    """Return a shell command that runs the charm as Juju would for `update-status`.

    Juju discards the relation writes of a failed hook. But it keeps the writes of a `juju-exec`
    command whatever the exit code, unless a signal killed the shell. So if the charm fails, the
    shell kills itself.
    """
    variables = {
        "JUJU_DISPATCH_PATH": "hooks/update-status",
        "JUJU_HOOK_NAME": "update-status",
        **environment,
    }
    words = " ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())
    return f"cd {shlex.quote(str(charm_dir))} && {words} ./dispatch || exec {_KILL_SELF}"


def _timer_prefix(unit: str) -> str:
    return f"etcd-wake-{unit.replace('/', '-')}"


def _command(unit: str, script: str) -> list[str]:
    """Return the command that has Juju run a shell script in the unit's context."""
    program = shutil.which("juju-exec", path="/usr/bin:/usr/local/bin:/snap/bin")
    return [program or "/usr/bin/juju-exec", unit, script]
