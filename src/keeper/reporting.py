"""How the keeper's problems reach the charm: hook triggers, and messages for the unit status."""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

import msgspec

import background
from backup import archiver_status, keeper_files
from machine import codec, juju_exec

if TYPE_CHECKING:
    from collections.abc import Callable

_IDLE_WAIT = 60.0  # seconds after which `deliver` returns, so that its task does not look hung


class _FailingTasks(msgspec.Struct, frozen=True):
    """The content of `keeper_files.TASKS`: the problem of each failing task, by task name."""

    failing: dict[str, str] = msgspec.field(default_factory=dict[str, str])


_TASKS = codec.Codec(_FailingTasks, {"failing": codec.Form(sanitize=True, max_length=300)})


class HookTrigger:
    """Triggers hooks for all parts of the keeper, and keeps a request until it is delivered."""

    def __init__(self) -> None:
        self._requested = threading.Event()

    def request(self) -> None:
        """Ask for a hook. This neither blocks nor fails."""
        self._requested.set()

    def deliver(self) -> None:
        """Wait for a request, and trigger the hook.

        Raises:
            errors.ToolError: the hook cannot be triggered. The next call tries again.
        """
        if self._requested.wait(_IDLE_WAIT):
            self._requested.clear()
            try:
                juju_exec.trigger_hook()
            except Exception:
                self._requested.set()
                raise


def report_failures(trigger_hook: Callable[[], object]) -> None:
    """Record which tasks keep failing, and trigger a hook if that set has changed."""
    failing = {name: problem for name, problem in background.failures().items() if problem}
    # Compare only the names. An error's text may differ each time, and must not cause more hooks.
    if failing.keys() != _TASKS.read_file(keeper_files.TASKS).failing.keys():
        keeper_files.write(keeper_files.TASKS, _TASKS.to_json(_FailingTasks(failing)))
        trigger_hook()


def task_problem() -> str:
    """Return the status message for the keeper's failing tasks, or "" if there are none."""
    failing = _TASKS.read_file(keeper_files.TASKS).failing
    if not failing:
        return ""
    return (
        f"etcd-keeper keeps failing at {', '.join(failing)}: {next(iter(failing.values()))}. "
        "Run `journalctl -u etcd-keeper` on this unit"
    )


def backup_problem(now: float) -> str:
    """Return the status message for the backups and the archive, or "" if both are healthy."""
    status = keeper_files.Status.read(keeper_files.STATUS)
    # A restore or a recovery has just replaced the cluster that the status describes.
    with contextlib.suppress(OSError, ValueError):
        generation = keeper_files.Config.read(keeper_files.CONFIG).generation
        if status.generation not in (0, generation) and not keeper_files.is_reload_overdue(now):
            return ""
    archive = archiver_status.Status.read(keeper_files.ARCHIVE_STATUS)
    return keeper_files.unresponsive_message(now) or status.problem_message(
        now, archive.problem_message(now)
    )
