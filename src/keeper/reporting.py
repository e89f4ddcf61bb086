"""How the keeper's problems reach the charm: hook triggers, and messages for the unit status."""

from __future__ import annotations

import threading
from collections.abc import Callable

import msgspec

import background
from backup import archiver_status, keeper_files, keeper_status
from machine import codec, files, juju_exec, state_file
from machine.state_file import Durability, StateFile

_IDLE_WAIT = 60.0  # seconds after which `deliver` returns, so that its task does not look hung


class _FailingTasks(msgspec.Struct, frozen=True):
    """The content of `reporting.TASKS_FILE`: the problem of each failing task, by task name."""

    failing: dict[str, str] = msgspec.field(default_factory=dict[str, str])


_CODEC = codec.Codec(_FailingTasks, {"failing": codec.Form(sanitize=True, max_length=300)})
TASKS_FILE = StateFile(
    files.MEMORY / "keeper-tasks.json",
    state_file.record(_CODEC),
    default=_FailingTasks(),
    durability=Durability.ATOMIC,
    folder_mode=0o755,
)
REQUESTED = StateFile(
    files.MEMORY / "keeper-request",
    state_file.FLAG,
    default="",
    durability=Durability.IN_PLACE,
)


class HookTrigger:
    """Triggers hooks for all parts of the keeper, and keeps a request until it is delivered."""

    def __init__(self) -> None:
        self._requested = threading.Event()

    def request(self) -> None:
        """Ask for a hook. This neither blocks nor fails."""
        self._requested.set()

    def deliver(self) -> None:
        """Wait for a request, and trigger a full reconcile. After an error, the next call does."""
        if self._requested.wait(_IDLE_WAIT):
            self._requested.clear()
            try:
                REQUESTED.write("")
                juju_exec.trigger_hook()
            except Exception:
                self._requested.set()
                raise


def report_failures(trigger_hook: Callable[[], object]) -> None:
    """Record which tasks keep failing, and trigger a hook if that set has changed."""
    failing = {name: problem for name, problem in background.failures().items() if problem}
    # Compare only the names. An error's text may differ each time, and must not cause more hooks.
    if failing.keys() != TASKS_FILE.read().failing.keys():
        TASKS_FILE.write(_FailingTasks(failing))
        trigger_hook()


def task_problem() -> str:
    """Return the status message for the keeper's failing tasks, or "" if there are none."""
    failing = TASKS_FILE.read().failing
    if not failing:
        return ""
    return (
        f"etcd-keeper keeps failing at {', '.join(failing)}: {next(iter(failing.values()))}. "
        "Run `journalctl -u etcd-keeper` on this unit"
    )


def backup_problem(now: float) -> str:
    """Return the status message for the backups and the archive, or "" if both are healthy."""
    status = keeper_status.FILE.read()
    # A restore or a recovery has just replaced the cluster that the status describes.
    config = keeper_files.read_config()
    replaced = config and status.generation not in (0, config.lineage.generation)
    if replaced and not keeper_files.is_reload_overdue(now):
        return ""
    archive = archiver_status.FILE.read()
    return keeper_files.unresponsive_message(now) or status.problem_message(
        now, archive.problem_message(now)
    )
