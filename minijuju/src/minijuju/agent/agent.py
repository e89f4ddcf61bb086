"""A unit's agent: a thread that runs the unit's operations one at a time.

An agent lasts from a boot of its machine until the machine stops. State that must last longer is
in `records.AgentState`. When idle, the agent sleeps until the model changes or a timer is due: a
hook retry, `update-status`, or a secret's rotation or expiry.
"""

import contextlib
import dataclasses
import random
import signal
import threading
import time
import traceback
from typing import Any
lazy import pathlib

from minijuju.agent import (
    actions,
    hookcontext,
    hooks,
    liberties,
    observe,
    process,
    protocols,
    services,
)
from minijuju.model import behaviour, charm, errors, records, times
from minijuju.model.rules import lifecycle, relations, resolver
lazy from minijuju.model import store


@dataclasses.dataclass
class Command:
    """A queued `juju-exec` call from inside the machine, and its result."""

    script: str
    done: threading.Event = dataclasses.field(default_factory=threading.Event)
    code: int = 1
    stdout: str = ""
    stderr: str = ""


class Agent(threading.Thread):
    """The agent of one unit, for one boot of its machine."""

    def __init__(
        self, state: store.ModelState, unit: str, place: protocols.AgentHost, home: pathlib.Path
    ) -> None:
        super().__init__(name=f"agent-{unit}", daemon=True)
        self.state, self.unit_name, self.host, self.home = state, unit, place, home
        self.store = state.store
        self.wakeup = threading.Event()
        self.ready = False
        self.context: hookcontext.Context | None = None
        self.commands: list[Command] = []
        self.databags = hookcontext.DatabagCache()
        self.services = services.Services(self)
        self.hooks = hooks.HookRunner(self)
        self.liberties = liberties.Chooser(self)
        self._running: process.RunningScript | None = None
        self._stopping = False
        self.rebooted = False
        self._update_every = ""
        self._update_at = 0.0

    SKIPPED = -1000
    """Returned instead of an exit code if the charm has no script for a hook or action."""

    def interrupted(self) -> bool:
        """Return whether the agent was stopped, or its machine went down, while a script ran."""
        return self._stopping or self.host.went_down()

    # -- Called from other threads

    def stop(self) -> None:
        """Stop the thread. A running script is killed, and its hook stays recorded as pending."""
        self._stopping = True
        running = self._running
        if running:
            running.interrupt()
        self.wakeup.set()

    def interrupt(self, number: int = signal.SIGTERM) -> None:
        """Send a signal to the running script, if there is one."""
        running = self._running
        if running:
            running.interrupt(number)

    def submit(self, script: str) -> Command:
        """Queue a `juju-exec` call from inside the machine."""
        command = Command(script)
        with self.store.lock:
            self.commands.append(command)
        self.wakeup.set()
        return command

    # -- The main loop

    def run(self) -> None:
        """Run operations until the agent is stopped or the unit is removed."""
        try:
            self._wait_if_late()
            self._set_up()
            while not self._stopping:
                self.wakeup.clear()
                if not self.host.available:
                    self.wakeup.wait()
                    continue
                operation, remote, pause = self._next_operation()
                if operation is None:
                    self._mark_idle(remote)
                    self.wakeup.wait(pause)
                    continue
                self._perform(operation, remote)
        except protocols.AgentStopped:
            pass
        except Exception as error:
            if self.unit_name in self.state.units:
                traceback.print_exc()
                self._report_crash(error)
        finally:
            self.ready = False
            for command in self.commands:
                command.done.set()

    def _report_crash(self, error: Exception) -> None:
        """Report an internal error in the unit's status, and have the agent restarted."""
        if self._stopping or not self.host.available:
            return
        self.services.log("ERROR", "juju.worker.uniter", f"agent ended: {error!r}")
        with self.store.transaction(quiet=True):
            if self.unit_name in self.state.units:
                self.set_agent_status("failed", f"agent ended: {error}")
        time.sleep(hooks.RETRY_SECONDS[0])
        threading.Timer(0.1, self.host.wake).start()

    @property
    def unit(self) -> records.Unit:
        """The unit's record."""
        unit = self.state.units.get(self.unit_name)
        if unit is None:
            raise protocols.AgentStopped(self.unit_name)
        return unit

    def _schedule_update_status(self) -> None:
        """Schedule the next `update-status` one interval from now, plus or minus 20%."""
        self._update_every = self._interval()
        seconds = max(1.0, times.parse(self._update_every) - time.time())
        self._update_at = time.time() + seconds * random.uniform(0.8, 1.2)

    def _interval(self) -> str:
        return str(self.state.model.config.get("update-status-hook-interval", "5m"))

    def _next_operation(self) -> tuple[resolver.Operation | None, resolver.Remote, float | None]:
        """Decide what the agent does next.

        Returns:
            The operation or None, the controller state that the decision is based on, and the
            seconds until the next timer is due.
        """
        now = time.time()
        with self.store.lock:
            unit = self.unit
            if self._update_every != self._interval():
                self._schedule_update_status()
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
            remote, news_at = self.liberties.hide_news(remote, now)
            operation = resolver.next_operation(unit.state, remote, self.unit_name)
            timers = [later, news_at, self._update_at if unit.state.started else None]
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
            actions.run_task(self, operation.task)
        elif operation.kind == "command":
            self._run_queued_command()
        elif operation.kind == "enter":
            self.enter_scopes()
        elif operation.kind == "leave":
            self.leave_scope(operation.relation)
        elif operation.kind == "resign":
            with self.store.transaction():
                self.unit.state.leader = False
        elif operation.kind == "dead":
            with self.store.transaction():
                lifecycle.remove_unit(self.state, self.unit)
                lifecycle.remove_finished_applications(self.state)
            self._stopping = True

    @contextlib.contextmanager
    def machine_lock(self) -> Any:
        """Hold the machine's lock, so that only one script runs on the machine at a time.

        Raises:
            protocols.AgentStopped: the agent was stopped while it waited.
        """
        while not self.host.lock.acquire(timeout=1):
            if self._stopping or not self.host.available:
                raise protocols.AgentStopped(self.unit_name)
        try:
            if self._stopping:
                raise protocols.AgentStopped(self.unit_name)
            yield
        finally:
            self.host.lock.release()

    # -- Statuses

    def _mark_idle(self, remote: resolver.Remote) -> None:
        unit = self.unit
        failed = unit.state.step == "pending"
        if unit.agent.current not in ("idle", "error") or (unit.agent.current == "error") > failed:
            with self.store.transaction(quiet=True):
                self.set_agent_status("idle")

    def set_agent_status(self, current: str, message: str = "", **data: Any) -> None:
        """Set the agent's status. Call this in a transaction."""
        unit = self.unit
        if (unit.agent.current, unit.agent.message) == (current, message):
            return
        unit.agent = records.Status(current, message, data=data)
        self.store.record_status(self.state, unit.name, "juju-unit", unit.agent)

    def set_workload_status(self, current: str, message: str = "") -> None:
        """Set the workload's status. Call this in a transaction."""
        self.unit.workload = records.Status(current, message)
        self.store.record_status(self.state, self.unit_name, "workload", self.unit.workload)

    # -- Start-up and scopes

    def _wait_if_late(self) -> None:
        """Wait before a new unit's first operation, if the awkward mode chooses to."""
        if self.unit.state.deployed:
            return
        until = time.monotonic() + (self.liberties.choose(behaviour.LATE_UNIT) or 0.0)
        while (rest := until - time.monotonic()) > 0:
            self.wakeup.clear()
            if self._stopping:
                raise protocols.AgentStopped(self.unit_name)
            self.wakeup.wait(rest)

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
            unit.state.relations = {k: v for k, v in unit.state.relations.items() if not v.dropped}
            for local in unit.state.relations.values():
                local.reloaded = True
            unit.state.leader_settings_version = None  # Juju keeps this only in memory.
            if unit.state.step == "pending":
                self.hooks.record_failure(unit.state.hook)
            elif unit.state.deployed:
                self.set_agent_status("idle")
            else:
                self.set_workload_status("waiting", "agent initialising")
                self.set_agent_status("executing")
            self.ready = True
        self.host.notify_waiters()

    def _forget_peers(self) -> None:
        """Drop removed units from the agent's list of peers. This runs when the agent starts.

        It is only needed on Juju versions that run no `relation-departed` hook for peers. On other
        versions, `relation-departed` updates the list.
        """
        if self.state.behaviour.peer_departed:
            return
        for number, local in self.unit.state.relations.items():
            relation = self.state.relations.get(number)
            if relation and relation.peer:
                present = relations.members(self.state, relation, self.unit)
                local.members = {
                    unit: seen for unit, seen in local.members.items() if unit in present
                }

    def _deploy(self, *, upgrade: bool) -> None:
        with self.store.lock:
            unit = self.unit
            application = self.state.applications[unit.application]
            url, version = application.charm_url, application.charm_modified_version
            previous = relations.unit_meta(self.state, unit) if unit.state.deployed else None
            source = relations.application_meta(self.state, unit.application)
        charm.install_files(source, self.host.charm_dir(unit.name), url, previous)
        self.host.flush()
        with self.store.transaction():
            unit = self.unit
            state = unit.state
            state.deployed = True
            unit.charm_url, unit.charm_modified_version = url, version
            if upgrade and state.hook is None:
                state.hook, state.step = records.Hook("upgrade-charm"), "queued"

    def enter_scopes(self) -> None:
        """Make the unit visible to other units in each relation that it has not entered yet."""
        with self.store.transaction():
            unit = self.unit
            seen = observe.observe(self.state, unit)[0].relations
            for relation in self.state.relations_of(unit.application):
                known = seen[relation.id]
                if known.alive and known.endpoint_known and not known.in_scope:
                    address = self.host.address(unit, relation.endpoint(unit.application).name)
                    relations.enter_scope(self.state, relation, unit, address)

    def leave_scope(self, relation_id: int | None) -> None:
        """Remove the unit from a relation, so that other units see it depart."""
        relation = self.state.relations.get(relation_id)
        if relation:
            with self.store.transaction():
                relations.leave_scope(self.state, relation, self.unit_name)
                lifecycle.remove_finished_applications(self.state)

    # -- Running scripts

    def perform_hook(
        self, hook: records.Hook, remote: resolver.Remote, *, skip: bool = False
    ) -> None:
        """Run a hook. With `skip`, only record it as done."""
        if skip:
            self.hooks.skip(hook, remote)
            return
        if self.liberties.drops_relation(hook):
            return
        self.hooks.run(hook, remote)
        if hook.name == "update-status":
            self._schedule_update_status()
        if not remote.dying and self.liberties.takes(behaviour.AGENT_RESTART):
            self.host.restart_jujud()
            raise protocols.AgentStopped(self.unit_name)

    def run_script(
        self,
        context: hookcontext.Context,
        path: str,
        line: Any,
        *,
        argv: list[str] | None = None,
        timeout: float | None = None,
    ) -> int:
        """Run the charm's script for the hook or action at `path`, and return its exit code.

        If `argv` is given, run that command instead. Return `SKIPPED` if the charm has no script.
        """
        if argv is None:
            argv = self._script_argv(path)
        if argv is None:
            return self.SKIPPED
        with self.store.transaction(quiet=True):
            self.unit.state.context_id = context.id
        started = self.host.popen(
            argv,
            env=context.environment(),
            cwd=f"{hookcontext.AGENTS_DIR}/{hookcontext.tag(self.unit_name)}/charm",
        )
        self.context = context
        self._running = process.RunningScript(started, context.id)
        try:
            if self._stopping:
                self._running.interrupt()
            code = self._running.follow(line, timeout)
            if self._running.timed_out:
                line("stderr", "timed out")
            return code
        finally:
            self._running = None
            self.context = None

    def _script_argv(self, path: str) -> list[str] | None:
        inside = f"{hookcontext.AGENTS_DIR}/{hookcontext.tag(self.unit_name)}/charm"
        charm_dir = self.host.charm_dir(self.unit_name)
        if (charm_dir / "dispatch").exists():
            return [f"{inside}/dispatch"]
        return [f"{inside}/{path}"] if (charm_dir / path).exists() else None

    def reboot_if_requested(self, context: hookcontext.Context, code: int) -> None:
        """If the script called `juju-reboot`, reboot and raise `protocols.AgentStopped`."""
        if not context.reboot or (context.reboot == "after" and code != 0):
            return
        with self.store.transaction(quiet=True):
            self.set_agent_status("rebooting")
            ignored = self.state.machines[self.unit.machine].ignores_reboots
        if ignored or self.liberties.takes(behaviour.IGNORED_REBOOT):
            self.services.log("WARNING", "minijuju", "juju-reboot only restarts the agent")
            self.host.restart_jujud()
        else:
            self.host.reboot()
        raise protocols.AgentStopped(self.unit_name)

    def _run_queued_command(self) -> None:
        with self.store.lock:
            command = self.commands.pop(0)
        try:
            with self.machine_lock():
                code, out, err = self.run_shell(command.script, None)
            command.code, command.stdout, command.stderr = code, out, err
        finally:
            command.done.set()

    def run_shell(
        self, script: str, task: records.Task | None, timeout: float | None = None
    ) -> tuple[int, str, str]:
        """Run a shell script in a new hook context, and return its exit code, stdout and stderr.

        As in Juju, changes that the script makes with hook tools, such as `relation-set`, are
        applied even if it fails. They are discarded only if a signal kills the shell.
        """
        context = hookcontext.Context(
            self.state, self.unit_name, self.databags, self.home, task=task
        )
        text: dict[str, list[str]] = {"stdout": [], "stderr": []}
        code = self.run_script(
            context,
            "",
            lambda stream, content: text[stream].append(content + "\n"),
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
        self.reboot_if_requested(context, code)
        return code, out, err
