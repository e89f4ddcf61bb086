"""API methods for tasks: actions on units, and commands on units or machines."""

import threading
import time
from typing import Any

from minijuju.agent import actions
from minijuju.controller.api.machines import MachineApi
from minijuju.model import errors, records, store


class TaskApi(MachineApi):
    """The task methods of `controller.Controller`."""

    def run(
        self, model: str, receivers: list[str], action: str, params: dict[str, Any] | None = None
    ) -> dict[str, Any]:
        """Queue an action on each receiver, which is a unit or `APPLICATION/leader`.

        Returns:
            A dictionary with `operation` (its ID), `tasks` (the `id` and `receiver` of each) and
            `errors` (a message for each receiver that got no task).
        """
        state = self.state(model)
        with self.store.transaction():
            return actions.enqueue(state, receivers, action, params or {})

    def execute(
        self,
        model: str,
        command: str,
        units: list[str] | None = None,
        machines: list[str] | None = None,
        applications: list[str] | None = None,
        everywhere: bool = False,
        timeout: float = 300,
    ) -> dict[str, Any]:
        """Queue a command for `juju exec`. The result has the same keys as that of `run`."""
        state = self.state(model)
        params = {"command": command, "timeout": timeout}
        with self.store.transaction():
            targets = [actions.resolve_receiver(state, unit).name for unit in units or []]
            for name in applications or []:
                state.application(name)
                targets += [unit.name for unit in state.units_of(name)]
            hosts = list(machines or [])
            if everywhere:
                hosts += state.machines.names()
            for name in hosts:
                if name not in state.machines:
                    raise errors.JujuError(f"machine {name} not found")
            operation = records.Operation(
                str(state.model.next("task") + 1), f"exec run on {', '.join([*targets, *hosts])}"
            )
            state.operations.add(operation.id, operation)
            tasks = [
                actions.add_task(state, operation, target, actions.EXEC, params)
                for target in [*targets, *hosts]
            ]
        for task in tasks:
            if "/" not in task.receiver:
                self._start_on_machine(state, task.id)
        queued = [{"id": task.id, "receiver": task.receiver} for task in tasks]
        return {"operation": operation.id, "tasks": queued, "errors": []}

    def wait_tasks(self, model: str, tasks: list[str], timeout: float) -> dict[str, Any]:
        """Wait up to `timeout` seconds for tasks to finish. Return their records by ID."""
        state = self.state(model)
        known = [state.tasks[task_id] for task_id in tasks if task_id in state.tasks]

        def done() -> bool:
            return all(state.tasks[task.id].done for task in known if task.id in state.tasks)

        self.manager.wait(done, timeout)
        with self.store.lock:
            return {task.id: {**vars(state.tasks[task.id])} for task in known}

    def cancel_task(self, model: str, task: str) -> None:
        """Cancel a pending task, or send SIGTERM to a running one."""
        state = self.state(model)
        running = ""
        with self.store.transaction():
            record = state.tasks.get(task)
            if record is None:
                raise errors.JujuError(f'task "{task}" not found')
            if record.status == "pending":
                record.status, record.completed = "cancelled", time.time()
            elif record.status == "running":
                record.status, running = "aborting", record.receiver
        unit = state.units.get(running)
        agent = self.manager.agent(state, unit) if unit else None
        if agent:
            agent.interrupt()
        self.manager.wake()

    def _start_on_machine(self, state: store.ModelState, task_id: str) -> None:
        """Run an `exec --machine` task in the background."""
        threading.Thread(target=self._run_on_machine, args=(state, task_id), daemon=True).start()

    def _run_on_machine(self, state: store.ModelState, task_id: str) -> None:
        with self.store.transaction(quiet=True):
            task = state.tasks[task_id]
            task.status, task.started = "running", time.time()
        try:
            supervisor = self._host(state, task.receiver)
            with supervisor.lock:
                answer = supervisor.machine.run(
                    ["/bin/bash", "-c", str(task.params["command"])],
                    timeout=float(task.params.get("timeout") or 300),
                    check=False,
                )
            results = {"return-code": answer.returncode}
            results |= {"stdout": answer.stdout} if answer.stdout else {}
            results |= {"stderr": answer.stderr} if answer.stderr else {}
            status, message = "completed", ""
        except Exception as error:
            results, status, message = {"return-code": 1}, "failed", str(error)
        with self.store.transaction(quiet=True):
            task = state.tasks[task_id]
            task.results = results
            actions.finish(task, status, message)
        self.manager.wake()
