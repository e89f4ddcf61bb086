"""A unit's agent: one thread, one operation at a time, for as long as its machine is up.

An agent lives from one start of its machine to the next stop; what it must remember longer is in
`records.AgentState`. It waits on an event that any change of the model sets, or for the earliest
timer (retry, update-status, secrets).
"""

from __future__ import annotations

import contextlib
import dataclasses
import random
import signal
import threading
import time
import traceback
from typing import TYPE_CHECKING, Any

from minijuju.agent import actions, hookcontext, hooks, observe, ports, process, services
from minijuju.model import (
    charm,
    errors,
    lifecycle,
    records,
    relations,
    resolver,
    times,
)

if TYPE_CHECKING:
    import pathlib

    from minijuju.model import store


@dataclasses.dataclass
class Command:
    """A `juju-exec` from inside the machine, waiting for its turn."""

    script: str
    done: threading.Event = dataclasses.field(default_factory=threading.Event)
    code: int = 1
    stdout: str = ""
    stderr: str = ""


class Agent(threading.Thread):
    """The agent of one unit during one run of its machine."""

    def __init__(
        self, state: store.ModelState, unit: str, place: ports.Place, home: pathlib.Path
    ) -> None:
        super().__init__(name=f"agent-{unit}", daemon=True)
        self.state, self.unit_name, self.host, self.home = state, unit, place, home
        self.store = state.store
        self.wakeup = threading.Event()
        self.ready = False
        self.context: hookcontext.Context | None = None
        self.commands: list[Command] = []
        self.bags = hookcontext.BagCache()
        self.services = services.Services(self)
        self.hooks = hooks.Hooks(self)
        self._running: process.Running | None = None
        self._ending = False
        self.rebooted = False
        self._update_every = ""
        self._update_at = 0.0

    SKIPPED = -1000
    """In place of an exit code: there is no script for this hook."""

    def ended(self) -> bool:
        """Whether agent or machine ended while a script ran."""
        return self._ending or self.host.lost()

    # -- from other threads

    def stop(self) -> None:
        """End the thread; a running script is killed and stays recorded as begun."""
        self._ending = True
        running = self._running
        if running:
            running.interrupt()
        self.wakeup.set()

    def interrupt(self, number: int = signal.SIGTERM) -> None:
        """Signal the running script."""
        running = self._running
        if running:
            running.interrupt(number)

    def submit(self, script: str) -> Command:
        """Queue a `juju-exec` of the machine."""
        command = Command(script)
        with self.store.lock:
            self.commands.append(command)
        self.wakeup.set()
        return command

    # -- the loop

    def run(self) -> None:
        """Set up, then act until told to end or the unit is gone."""
        try:
            self._set_up()
            while not self._ending:
                self.wakeup.clear()
                if not self.host.available:
                    self.wakeup.wait()
                    continue
                operation, remote, pause = self._decide()
                if operation is None:
                    self._idle(remote)
                    self.wakeup.wait(pause)
                    continue
                self._perform(operation, remote)
        except ports.Gone:
            pass
        except Exception as error:
            if self.unit_name in self.state.units:
                traceback.print_exc()
                self._crash(error)
        finally:
            self.ready = False
            for command in self.commands:
                command.done.set()

    def _crash(self, error: Exception) -> None:
        """An error of our own: show it, and let the next start of the agent try again."""
        if self._ending or not self.host.available:
            return
        self.services.log("ERROR", "juju.worker.uniter", f"agent ended: {error!r}")
        with self.store.transaction(quiet=True):
            if self.unit_name in self.state.units:
                self.agent_status("failed", f"agent ended: {error}")
        time.sleep(hooks.RETRY_SECONDS[0])
        threading.Timer(0.1, self.host.poke).start()

    @property
    def unit(self) -> records.Unit:
        """The unit's record."""
        unit = self.state.units.get(self.unit_name)
        if unit is None:
            raise ports.Gone(self.unit_name)
        return unit

    def _plan_update(self) -> None:
        """Set the next update-status: an interval from now, give or take a fifth."""
        self._update_every = self._interval()
        seconds = max(1.0, times.parse(self._update_every) - time.time())
        self._update_at = time.time() + seconds * random.uniform(0.8, 1.2)

    def _interval(self) -> str:
        return str(self.state.model.config.get("update-status-hook-interval", "5m"))

    def _decide(self) -> tuple[resolver.Operation | None, resolver.Remote, float | None]:
        now = time.time()
        with self.store.lock:
            unit = self.unit
            if self._update_every != self._interval():
                self._plan_update()
            retry = self.hooks.retry_at is not None and now >= self.hooks.retry_at
            automatic = self.state.model.config.get("automatically-retry-hooks", True)
            remote, later = observe.observe(
                self.state,
                unit,
                command=bool(self.commands),
                rebooted=self.rebooted,
                retry_due=retry and automatic,
                update_due=now >= self._update_at,
            )
            operation = resolver.next_operation(unit.state, remote, self.unit_name)
            timers = [later, self._update_at if unit.state.started else None]
            if unit.state.step == "pending" and automatic:
                timers.append(self.hooks.retry_at)
            if self.rebooted and unit.state.hook is None and not unit.state.started:
                self.rebooted = False
        soonest = min((timer for timer in timers if timer is not None), default=None)
        pause = None if soonest is None else max(0.05, soonest - now)
        return operation, remote, pause

    def _perform(self, operation: resolver.Operation, remote: resolver.Remote) -> None:
        if operation.kind in ("hook", "skip"):
            assert operation.hook
            self.perform_hook(operation.hook, remote, skip=operation.kind == "skip")
            return
        with self.machine_lock():
            if operation.kind in ("deploy", "upgrade"):
                self._deploy(upgrade=operation.kind == "upgrade")
        if operation.kind == "task":
            actions.perform(self, operation.task)
        elif operation.kind == "command":
            self._command()
        elif operation.kind == "enter":
            self.enter_scopes()
        elif operation.kind == "leave":
            self.leave(operation.relation)
        elif operation.kind == "resign":
            with self.store.transaction():
                self.unit.state.leader = False
        elif operation.kind == "dead":
            with self.store.transaction():
                lifecycle.bury(self.state, self.unit)
                lifecycle.tidy_relations(self.state)
            self._ending = True

    @contextlib.contextmanager
    def machine_lock(self) -> Any:
        """Hold the machine, on which one script runs at a time.

        Raises:
            ports.Gone: the agent must end.
        """
        while not self.host.lock.acquire(timeout=1):
            if self._ending or not self.host.available:
                raise ports.Gone(self.unit_name)
        try:
            if self._ending:
                raise ports.Gone(self.unit_name)
            yield
        finally:
            self.host.lock.release()

    # -- statuses

    def _idle(self, remote: resolver.Remote) -> None:
        unit = self.unit
        failed = unit.state.step == "pending"
        if unit.agent.current not in ("idle", "error") or (unit.agent.current == "error") > failed:
            with self.store.transaction(quiet=True):
                self.agent_status("idle")

    def agent_status(self, current: str, message: str = "", **data: Any) -> None:
        """Set juju-status (inside a transaction)."""
        unit = self.unit
        if (unit.agent.current, unit.agent.message) == (current, message):
            return
        unit.agent = records.Status(current, message, data=data)
        self.store.record_status(self.state, unit.name, "juju-unit", unit.agent)

    def workload_status(self, current: str, message: str = "") -> None:
        """Set the workload's status (inside a transaction)."""
        self.unit.workload = records.Status(current, message)
        self.store.record_status(self.state, self.unit_name, "workload", self.unit.workload)

    # -- the start

    def _set_up(self) -> None:
        unit = self.unit
        process.kill_context(unit.state.context_id)
        self.rebooted = self.host.prepare_unit(unit)
        with self.store.transaction():
            unit = self.unit
            for task in self.state.tasks:
                if task.receiver == unit.name and task.status in ("running", "aborting"):
                    actions.finish(task, "failed", "action terminated")
            self._forget_peers()
            if unit.state.step == "pending":
                self.hooks.failed(unit.state.hook)
            elif unit.state.deployed:
                self.agent_status("idle")
            else:
                self.workload_status("waiting", "agent initialising")
                self.agent_status("executing")
            self.ready = True
        self.host.told()

    def _forget_peers(self) -> None:
        """Leave out peers that are gone, where no hook has told or will tell of them."""
        if self.state.behaviour.peer_departed:
            return
        for number, mine in self.unit.state.relations.items():
            relation = self.state.relations.get(number)
            if relation and relation.peer:
                there = relations.members(self.state, relation, self.unit)
                mine.members = {unit: seen for unit, seen in mine.members.items() if unit in there}

    def _deploy(self, *, upgrade: bool) -> None:
        with self.store.lock:
            unit = self.unit
            application = self.state.applications[unit.application]
            url, version = application.charm_url, application.charm_modified_version
            previous = relations.running(self.state, unit) if unit.state.deployed else None
            source = relations.meta(self.state, unit.application)
        charm.deploy(source, self.host.charm_dir(unit.name), url, previous)
        with self.store.transaction():
            unit = self.unit
            state = unit.state
            state.deployed = True
            unit.charm_url, unit.charm_modified_version = url, version
            if upgrade and state.hook is None:
                state.hook, state.step = records.Hook("upgrade-charm"), "queued"

    def enter_scopes(self) -> None:
        """Join the relations in which the unit is not yet."""
        with self.store.transaction():
            unit = self.unit
            seen = observe.observe(self.state, unit)[0].relations
            for relation in self.state.relations_of(unit.application):
                known = seen[relation.id]
                if known.alive and known.known and not known.in_scope:
                    address = self.host.address(unit, relation.endpoint(unit.application).name)
                    relations.enter(self.state, relation, unit, address)

    def leave(self, identity: int | None) -> None:
        """Leave a relation for good."""
        relation = self.state.relations.get(identity)
        if relation:
            with self.store.transaction():
                relations.leave(self.state, relation, self.unit_name)
                lifecycle.tidy_relations(self.state)

    # -- scripts

    def perform_hook(
        self, hook: records.Hook, remote: resolver.Remote, *, skip: bool = False
    ) -> None:
        """Run a hook, or only record that it is over."""
        if skip:
            self.hooks.skip(hook, remote)
            return
        self.hooks.run(hook, remote)
        if hook.name == "update-status":
            self._plan_update()

    def script(
        self,
        context: hookcontext.Context,
        path: str,
        line: Any,
        *,
        argv: list[str] | None = None,
        timeout: float | None = None,
    ) -> int:
        """Run the charm's script for `path` (or `argv`); returns its exit code or SKIPPED."""
        if argv is None:
            argv = self._script_argv(path)
        if argv is None:
            return self.SKIPPED
        with self.store.transaction(quiet=True):
            self.unit.state.context_id = context.id
        started = self.host.popen(
            argv,
            env=context.environment(),
            cwd=f"{hookcontext.AGENTS}/{hookcontext.tag(self.unit_name)}/charm",
        )
        self.context = context
        self._running = process.Running(started, context.id)
        try:
            if self._ending:
                self._running.interrupt()
            code = self._running.follow(line, timeout)
            if self._running.timed_out:
                line("stderr", "timed out")
            return code
        finally:
            self._running = None
            self.context = None

    def _script_argv(self, path: str) -> list[str] | None:
        inside = f"{hookcontext.AGENTS}/{hookcontext.tag(self.unit_name)}/charm"
        there = self.host.charm_dir(self.unit_name)
        if (there / "dispatch").exists():
            return [f"{inside}/dispatch"]
        return [f"{inside}/{path}"] if (there / path).exists() else None

    def reboot_if_wanted(self, context: hookcontext.Context, code: int) -> None:
        """Reboot the machine where the script asked for it; raises `ports.Gone` then."""
        if not context.reboot or (context.reboot == "after" and code != 0):
            return
        with self.store.transaction(quiet=True):
            self.agent_status("rebooting")
        self.host.reboot()
        raise ports.Gone(self.unit_name)

    def _command(self) -> None:
        with self.store.lock:
            command = self.commands.pop(0)
        try:
            with self.machine_lock():
                code, out, err = self.shell(command.script, None)
            command.code, command.stdout, command.stderr = code, out, err
        finally:
            command.done.set()

    def shell(
        self, script: str, task: records.Task | None, timeout: float | None = None
    ) -> tuple[int, str, str]:
        """Run a shell script in a context of its own.

        What it buffered is kept whatever its exit code is: Juju drops it only where a signal ends
        the shell.
        """
        context = hookcontext.Context(self.state, self.unit_name, self.bags, self.home, task=task)
        text: dict[str, list[str]] = {"stdout": [], "stderr": []}
        code = self.script(
            context,
            "",
            lambda stream, one: text[stream].append(one + "\n"),
            argv=["/bin/bash", "-c", script],
            timeout=timeout,
        )
        out, err = "".join(text["stdout"]), "".join(text["stderr"])
        if code >= 0:
            try:
                with self.store.transaction():
                    context.flush()
            except errors.JujuError as error:
                return 1, out, f"{err}ERROR {error.text}\n"
        self.reboot_if_wanted(context, code)
        return code, out, err
