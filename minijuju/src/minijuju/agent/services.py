"""The agent's services to hook tools: logging, statuses, resource files and addresses."""

import shutil
import signal
from typing import Any

from minijuju.agent import hookcontext
from minijuju.model import errors, records
from minijuju.model.rules import spaces
lazy from minijuju.agent import protocols


class Services:
    """The operations that hook tools need from one agent."""

    def __init__(self, owner: protocols.UnitAgent) -> None:
        self._agent = owner
        self._state = owner.state

    def log(self, level: str, module: str, message: str) -> None:
        """Write a line to the model's log and to the unit's log file."""
        self._agent.host.log(self._agent.unit_name, level, module, message)

    def notify_waiters(self) -> None:
        """Wake the threads that are waiting for tasks."""
        self._agent.host.notify_waiters()

    def interrupt(self, context: hookcontext.Context) -> None:
        """Kill the running script."""
        self._agent.interrupt(signal.SIGKILL)

    def set_status(
        self, context: hookcontext.Context, status: records.Status, *, app: bool
    ) -> None:
        """Record the status of the unit or its application immediately."""
        store = self._state.store
        with store.transaction(quiet=True):
            if app:
                context.application.status = status
                name = context.application.name
                store.record_status(self._state, name, "application", status)
                return
            unit = context.unit
            unit.state.status_set = True
            unchanged = (unit.workload.current, unit.workload.message) == (
                status.current,
                status.message,
            )
            if unchanged:
                status.since = unit.workload.since
            unit.workload = status
            if not unchanged:
                store.record_status(self._state, unit.name, "workload", status)

    def fetch_resource(self, context: hookcontext.Context, name: str) -> str:
        """Copy a resource's file to the machine if it has changed, and return its path there."""
        declared = context.meta.resources.get(name)
        stored = self._state.resources.get(f"{context.application.name}/{name}")
        if declared is None or stored is None:
            raise errors.JujuError(
                f'could not download resource: resource "{context.application.name}/{name}" '
                "not found"
            )
        inside = (
            f"{hookcontext.AGENTS_DIR}/{hookcontext.tag(context.unit_name)}/resources/{name}/"
            f"{declared['filename']}"
        )
        target = self._agent.host.path(inside)
        if not target.exists() or records.sha384(target) != stored.sha384:
            target.parent.mkdir(parents=True, exist_ok=True)
            part = target.with_name(target.name + ".part")
            try:
                shutil.copyfile(stored.path, part)
                part.rename(target)
            except OSError as error:
                part.unlink(missing_ok=True)
                raise errors.JujuError(f"could not download resource: {error}") from None
        return inside

    def network(
        self, context: hookcontext.Context, endpoint: str, *, legacy: bool
    ) -> dict[str, Any]:
        """Return the output of `network-get`.

        With `legacy`, use the older key names that Juju prints in every format except JSON.
        """
        application = context.state.applications[context.unit.application]
        space = spaces.bound_space(application, endpoint)
        return self._agent.host.network_info(space, legacy=legacy)
