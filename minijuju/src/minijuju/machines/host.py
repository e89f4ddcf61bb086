"""Supervise one machine: create and boot it, notice when it stops, and run its units' agents.

Each machine has a thread that reconciles the machine with its record. The thread then sleeps until
it is woken or the machine's init process exits. The agents run only while the machine is up and
its `jujud` service is connected to the tool server.
"""

import contextlib
import os
import pathlib
import selectors
import subprocess
import threading
import time
import traceback
from typing import Any, Protocol
lazy from collections.abc import Callable, Mapping

from minijuju.agent import agent, hookcontext, protocols, toolserver
from minijuju.agent.process import open_pidfd
from minijuju.machines import juju_files
from minijuju.machines.container import network
from minijuju.model import records
from minijuju.model.rules import spaces
lazy from minijuju.machines import logs
lazy from minijuju.model import store

REBOOT_FLAGS = "/run/juju/reboot-monitor"
RETRY_SECONDS = 5.0
"""The delay before a failed machine is retried. It is multiplied by the number of failures."""
READY_SECONDS = 90.0
"""The timeout for a boot or reboot."""


class MachineLike(Protocol):
    """The parts of `machine.Machine` that this module needs, so that tests can pass a fake."""

    directory: pathlib.Path

    @property
    def root(self) -> pathlib.Path: ...
    @property
    def run_dir(self) -> pathlib.Path: ...
    @property
    def boot_id(self) -> str | None: ...
    def state(self) -> Any: ...
    def init_pid(self) -> int | None: ...
    def create(self) -> None: ...
    def start(self) -> None: ...
    def reboot(self) -> None: ...
    def destroy(self) -> None: ...
    def flush(self) -> None: ...
    def attach_volume(self, directory: pathlib.Path, inside_path: str) -> None: ...
    def detach(self, inside_path: str, *, force: bool = False) -> None: ...
    def popen(self, argv: list[str], **options: Any) -> subprocess.Popen[Any]: ...
    @property
    def run(self) -> Callable[..., Any]: ...


class Host:
    """The supervisor of one machine."""

    def __init__(
        self,
        state: store.ModelState,
        machine_id: str,
        make: Callable[[], MachineLike],
        log: logs.Log,
        home: pathlib.Path,
        notify_waiters: Callable[[], None],
    ) -> None:
        self.state, self.id, self.home, self.notify_waiters = (
            state,
            machine_id,
            home,
            notify_waiters,
        )
        self.lock = threading.Lock()
        self.available = False
        self.reconciled = False
        """Whether the machine has been reconciled at least once since the controller started."""
        self.agents: dict[str, agent.Agent] = {}
        self.removed = False
        self._make_machine, self._log = make, log
        self._machine: MachineLike | None = None
        self._wake_read, self._wake_write = os.pipe()
        os.set_blocking(self._wake_read, False)
        self._stopping = False
        self._restarting = False
        self._paused = False
        self._up = False
        self._jujud_connected = self._jujud_connects = self._jujud_connects_seen = 0
        self._boot: str | None = None
        self._tools: toolserver.ToolServer | None = None
        self._thread = threading.Thread(
            target=self._run, name=f"machine-{machine_id}", daemon=True
        )

    # -- The supervising thread

    def start(self) -> None:
        """Start the machine's thread."""
        self._thread.start()

    def wake(self) -> None:
        """Wake the thread, so that it reconciles the machine with its record."""
        with contextlib.suppress(OSError):
            os.write(self._wake_write, b"x")

    def stop(self) -> None:
        """Stop the agents and the thread. The machine keeps running."""
        self._stopping = True
        self.wake()
        self._stop_services()

    def join(self, timeout: float) -> None:
        """Wait for the thread to exit."""
        self._thread.join(timeout)

    @property
    def machine(self) -> MachineLike:
        """The machine. Raises `protocols.AgentStopped` if it does not exist yet."""
        if self._machine is None:
            raise protocols.AgentStopped(self.id)
        return self._machine

    @property
    def reachable(self) -> bool:
        """Whether the machine is up and not paused, so that commands can run in it.

        This does not depend on whether its units' agents are running.
        """
        return self._up and not self._is_stopped() and self.machine.state().value == "running"

    @property
    def record(self) -> records.MachineRecord | None:
        """The machine's record, or None if it was removed."""
        return self.state.machines.get(self.id)

    def _run(self) -> None:
        failures = 0
        try:
            while not self._stopping:
                try:
                    self._reconcile()
                    self.reconciled, failures = True, 0
                    self.state.store.clear_failure()
                    self.notify_waiters()
                except protocols.AgentStopped:
                    pass
                except Exception as error:
                    failures += 1
                    self._report_error(error, RETRY_SECONDS * failures)
                if self.removed:
                    return
                self._wait()
        finally:
            self._stop_services()

    def _report_error(self, error: Exception, pause: float) -> None:
        """Show an error in the status and the log, and retry after `pause` seconds."""
        record = self.record
        if record is None or record.status.current == "running":
            self.state.store.report_failure(error)
        else:
            traceback.print_exception(error)
            self._machine = None
            self._set_status("provisioning error", str(error), agent="down")
        timer = threading.Timer(pause, self.wake)
        timer.daemon = True
        timer.start()

    def _provision(self) -> None:
        record = self.record
        if record is None:
            raise protocols.AgentStopped(self.id)
        fresh = record.status.current != "running"
        if fresh:
            self._set_status("allocating", "starting")
        self._machine = self._make_machine()
        if fresh:
            self._machine.create()
            juju_files.install(self.machine.root, self.id, self.state.behaviour.version)
            self.flush()
        if record.wanted == "running" and self._is_stopped():
            self._machine.start()
        self._set_status("running", "Container started")

    def _is_stopped(self) -> bool:
        return self.machine.state().value == "stopped"

    def _reconcile(self) -> None:
        """Compare the machine with its last known state, and act on the difference."""
        if self._destroy_if_dead():
            return
        if self._machine is None:
            self._provision()
        state = self.machine.state().value
        boot = self.machine.boot_id if state == "running" else None
        if self._up and (state == "stopped" or (state == "running" and boot != self._boot)):
            self._stop_services()
        if state == "running" and not self._up:
            state = self._wait_for_boot()
        if state == "stopped":
            self._on_stopped()
        self._paused = state == "paused"
        if self._up:
            self._check_jujud()
            self.available = (
                state == "running" and not self._restarting and self._jujud_connected > 0
            )
            if self.available:
                self._prepare_storage()
                self._reconcile_agents()

    def _wait(self) -> None:
        with contextlib.ExitStack() as stack:
            selector = stack.enter_context(selectors.DefaultSelector())
            selector.register(self._wake_read, selectors.EVENT_READ)
            pid = self._machine.init_pid() if self._up and self._machine else None
            if pid is not None:
                with contextlib.suppress(ProcessLookupError):
                    handle = open_pidfd(pid)
                    stack.callback(os.close, handle)
                    selector.register(handle, selectors.EVENT_READ)
            selector.select()
        with contextlib.suppress(BlockingIOError):
            while os.read(self._wake_read, 4096):
                pass
        if pid is not None and not os.path.exists(f"/proc/{pid}"):
            # The init process has exited. Wait briefly before the machine's state is checked:
            # the control group becomes empty after a shutdown, but not during a reboot.
            time.sleep(0.1)

    def _wait_for_boot(self) -> str:
        deadline = time.monotonic() + READY_SECONDS
        while not self._is_stopped():
            if os.path.exists(f"/proc/{self.machine.init_pid()}/root/run/minijuju-ready"):
                self._on_booted()
                return "running"
            if time.monotonic() > deadline:
                raise TimeoutError(f"machine {self.id} is not ready after {READY_SECONDS:g} s")
            time.sleep(0.02)
        return "stopped"

    def _on_booted(self) -> None:
        machine = self.machine
        self._boot = machine.boot_id
        self._restarting = False
        juju_files.install(self.machine.root, self.id, self.state.behaviour.version)
        self._jujud_connects_seen = self._jujud_connects
        self._tools = toolserver.ToolServer(machine.run_dir, self)
        self._tools.start()
        self._up = True
        with self.state.store.transaction(quiet=True):
            record = self.record
            if record:
                record.wanted, record.mac = "running", self._mac()

    def jujud_connection_changed(self, change: int) -> None:
        """Record that the machine's `jujud` connected (`change` is 1) or disconnected (-1)."""
        with self.state.store.lock:
            self._jujud_connected += change
            self._jujud_connects += change > 0
        self.wake()

    def _check_jujud(self) -> None:
        """Stop the agents if `jujud` has disconnected or reconnected, and update the status."""
        if self.agents and (
            not self._jujud_connected or self._jujud_connects_seen != self._jujud_connects
        ):
            self.available = False
            self._stop_agents()
        self._jujud_connects_seen = self._jujud_connects
        speaking = self._jujud_connected and not self._paused
        known = "started" if speaking else "down" if self._jujud_connects else ""
        self._set_status("running", "Container started", agent=known)

    def _on_stopped(self) -> None:
        record = self.record
        if record and record.agent.current == "started":
            self._set_status("stopped", "", agent="down")
            with self.state.store.transaction():
                if self.record:
                    self.record.wanted = "stopped"

    def _stop_services(self) -> None:
        """Stop the agents and the tool server, because the machine or the controller stops."""
        self.available = self._up = False
        if self._tools:
            self._tools.stop()
            self._tools = None
        self._stop_agents()

    def _stop_agents(self) -> None:
        for unit_agent in list(self.agents.values()):
            unit_agent.stop()
        for unit_agent in list(self.agents.values()):
            if unit_agent is not threading.current_thread() and unit_agent.is_alive():
                unit_agent.join(5)
        self.agents.clear()

    def _destroy_if_dead(self) -> bool:
        record = self.record
        if record is not None and record.life != records.DEAD:
            return False
        self._stop_services()
        machine = self._machine
        if machine is None and record is not None and record.status.current != "pending":
            machine = self._make_machine()
        if machine is not None:
            machine.destroy()
        with self.state.store.transaction():
            self.state.machines.remove(self.id)
        self.removed = True
        self.notify_waiters()
        return True

    def _set_status(self, current: str, message: str, agent: str = "") -> None:
        store = self.state.store
        with store.transaction():
            record = self.record
            if record is None:
                return
            if (record.status.current, record.status.message) != (current, message):
                record.status = records.Status(current, message)
                store.record_status(self.state, self.id, "machine", record.status)
            if agent and record.agent.current != agent:
                record.agent = records.Status(agent)
                store.record_status(self.state, self.id, "juju-machine", record.agent)

    # -- Agents and storage

    def _reconcile_agents(self) -> None:
        with self.state.store.lock:
            wanted = {unit.name for unit in self.state.units_on(self.id)}
        for name in wanted:
            unit_agent = self.agents.get(name)
            if unit_agent is None or not unit_agent.is_alive():
                self.agents[name] = agent.Agent(self.state, name, self, self.home)
                self.agents[name].start()
        for name in set(self.agents) - wanted:
            removed = self.agents.pop(name)
            removed.stop()
            removed.join(5)
        juju_files.remove_other_units(
            self.machine.root, {hookcontext.tag(name) for name in wanted}
        )

    def wake_agents(self) -> None:
        """Wake all agents, because the model has changed."""
        for unit_agent in list(self.agents.values()):
            unit_agent.wakeup.set()

    def _prepare_storage(self) -> None:
        with self.state.store.lock:
            waiting = [
                instance
                for instance in self.state.storage
                if instance.machine == self.id and instance.attachment == "attaching"
            ]
        for instance in waiting:
            if instance.directory:
                self.machine.attach_volume(pathlib.Path(instance.directory), instance.location)
            else:
                self.path(instance.location).mkdir(parents=True, exist_ok=True)
                self.flush()
            with self.state.store.transaction():
                current = self.state.storage.get(instance.id)
                if current and current.attachment == "attaching":
                    current.attachment, current.since = "attached", time.time()

    def detach_storage(self, storage_id: str) -> None:
        """Unmount a detachable storage instance from the machine."""
        instance = self.state.storage.get(storage_id)
        if instance and instance.directory:
            self.machine.detach(instance.location, force=True)

    def agent_for(self, unit: str) -> agent.Agent | None:
        """Return the agent of a unit on this machine, or None."""
        return self.agents.get(unit)

    def context_of(self, context_id: str) -> tuple[hookcontext.Context, Any] | None:
        """Return the hook context with this `JUJU_CONTEXT_ID`, and its agent's services.

        Return None if no running script has that ID.
        """
        for unit_agent in list(self.agents.values()):
            context = unit_agent.context
            if context is not None and context.id == context_id:
                return context, unit_agent.services
        return None

    # -- Called by agents

    def went_down(self) -> bool:
        """Return whether the machine has stopped or rebooted since the agents started."""
        if not self._up or self._is_stopped():
            return True
        return self.machine.state().value == "running" and self.machine.boot_id != self._boot

    def path(self, inside: str) -> pathlib.Path:
        """Return the host path of a file in the machine."""
        return self.machine.root / inside.lstrip("/")

    def flush(self) -> None:
        """Make the files that were written through `path` survive a power cut."""
        self.machine.flush()

    def charm_dir(self, unit: str) -> pathlib.Path:
        """Return the host path of a unit's charm directory."""
        return self.path(f"{hookcontext.AGENTS_DIR}/{hookcontext.tag(unit)}/charm")

    def prepare_unit(self, unit: records.Unit) -> bool:
        """Create a unit's directories and tools.

        Return True if this is the first call for the unit since the machine booted. The agent uses
        this to detect a reboot.
        """
        juju_files.create_unit(
            self.machine.root, unit.name, self.state.uuid, self.state.behaviour.omitted_tools
        )
        flag = f"{REBOOT_FLAGS}/{hookcontext.tag(unit.name)}"
        answer = self.machine.run(
            ["sh", "-c", f'test -e "$0" && exit 9; mkdir -p {REBOOT_FLAGS} && touch "$0"', flag],
            check=False,
        )
        return answer.returncode == 0

    def popen(
        self, argv: list[str], *, env: Mapping[str, str], cwd: str
    ) -> subprocess.Popen[bytes]:
        """Start a script in a new process session, with pipes for its output.

        Linux divides CPU time between sessions (autogroup). If hooks ran in the controller's
        session, the hooks of all machines together would get only as much CPU time as one service.
        """
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        try:
            return self.machine.popen(argv, env=env, cwd=cwd, start_new_session=True, **pipes)
        except Exception as error:
            if self._is_stopped():
                raise protocols.AgentStopped(self.id) from error
            raise

    def reboot(self) -> None:
        """Start a reboot. The machine's thread notices it, and restarts the agents."""
        self._restart_in_background(self.machine.reboot)

    def restart_jujud(self) -> None:
        """Start a restart of the `jujud` service, and so of the agents, without a reboot."""
        self._restart_in_background(self._restart_jujud)

    def _restart_in_background(self, restart: Callable[[], None]) -> None:
        """Call `restart` in a new thread. No agent starts an operation until it has returned."""

        def run() -> None:
            try:
                restart()
            finally:
                self._restarting = False
                self.wake()

        self._restarting, self.available = True, False
        threading.Thread(target=run, daemon=True).start()

    def _restart_jujud(self) -> None:
        connects = self._jujud_connects
        with self.lock:  # Like Juju, let a running hook finish.
            self.machine.run(["systemctl", "restart", juju_files.service_name(self.id)])
        deadline = time.monotonic() + READY_SECONDS
        while self._up and self._jujud_connects == connects and time.monotonic() < deadline:
            time.sleep(0.02)

    def log(self, unit: str, level: str, module: str, message: str) -> None:
        """Write a line to the model's log and to the unit's log file."""
        config = str(self.state.model.config.get("logging-config", "<root>=INFO"))
        entity = hookcontext.tag(unit) if "/" in unit else unit
        line = self._log.write(entity, level, module, message, config)
        if line and self._up:
            with contextlib.suppress(OSError):
                path = self.path(f"/var/log/juju/{entity}.log")
                path.parent.mkdir(parents=True, exist_ok=True)
                with path.open("a") as file:
                    file.write(line)

    def address(self, unit: records.Unit, endpoint: str) -> str:
        """Return a unit's address in the space that an endpoint is bound to."""
        space = spaces.bound_space(self.state.applications[unit.application], endpoint)
        record = self.state.machines[unit.machine]
        if space == spaces.ALPHA and not self.state.model.spaces:
            return record.address
        machine: Any = self.machine
        found = spaces.addresses(self.state.model, machine, space)
        return found[0][0] if found else record.address

    def network_info(self, space: str, *, legacy: bool) -> dict[str, Any]:
        """Return the output of `network-get` for an endpoint in this space."""
        machine: Any = self.machine
        addresses = spaces.addresses(self.state.model, machine, space)
        return spaces.network_info(addresses, network.INTERFACE, self._mac(), legacy=legacy)

    def _mac(self) -> str:
        pid = self.machine.init_pid()
        with contextlib.suppress(OSError):
            listing = pathlib.Path(f"/proc/{pid}/root/sys/class/net/{network.INTERFACE}/address")
            return listing.read_text().strip()
        return ""
