"""Views of tasks and operations."""

from typing import Any

from minijuju.model import errors, formats, records, times
lazy from minijuju.model import store


def task(state: store.ModelState, controller: Any = None, *, task: str) -> dict[str, Any]:
    """Return the output of `juju show-task`."""
    found = state.tasks.get(task)
    if found is None:
        raise errors.JujuError(f'task "{task}" not found')
    return format_task(vars(found))


def format_task(record: dict[str, Any]) -> dict[str, Any]:
    """Convert a task's record to the form that `run`, `exec` and `show-task` print."""
    receiver = record["receiver"]
    where = "machine" if receiver.isdigit() else "unit"
    shown: dict[str, Any] = {
        "id": record["id"],
        "status": record["status"],
        where: receiver,
    }
    if record.get("message"):
        shown["message"] = record["message"]
    if record.get("results"):
        shown["results"] = formats.sort_keys(record["results"])
    if record.get("log"):
        shown["log"] = [f"{times.format_for_task(at)} {text}" for at, text in record["log"]]
    shown["timing"] = {
        key: times.format_for_task(record[key])
        for key in ("enqueued", "started", "completed")
        if record.get(key) is not None
    }
    return shown


def operations(state: store.ModelState, controller: Any = None) -> dict[str, Any]:
    """Return the output of `juju operations`: all operations and their tasks."""
    return {
        operation.id: {
            "summary": operation.summary,
            "status": _operation_status(state, operation),
            "timing": {"enqueued": times.format_for_task(operation.enqueued)},
            "tasks": {
                name: format_task(vars(state.tasks[name]))
                for name in operation.tasks
                if name in state.tasks
            },
        }
        for operation in state.operations
    }


def _operation_status(state: store.ModelState, operation: records.Operation) -> str:
    found = [state.tasks[name].status for name in operation.tasks if name in state.tasks]
    for candidate in ("running", "pending", "error", "failed", "cancelled", "aborted"):
        if candidate in found:
            return candidate
    return "completed" if found else "error"
