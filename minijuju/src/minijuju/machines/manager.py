"""The controller's background work on machines, leadership, forced removals and removed storage.

One thread wakes whenever a model changes or a deadline passes. It then makes the running machines
and agents match the controller's records.
"""

import contextlib
import pathlib
import shutil
import threading
import time

from minijuju.agent import agent
from minijuju.machines import host, image, logs
from minijuju.machines.container import disk, machine, network
from minijuju.model import records
from minijuju.model.rules import leases, lifecycle
lazy from minijuju.model import store


class Manager:
    """Runs the background thread, and owns the `host.Host` of every machine in every model."""

    def __init__(self, records_store: store.Store, home: pathlib.Path) -> None:
        self.store, self.home = records_store, home
        self.hosts: dict[tuple[str, str], host.Host] = {}
        self.reconciled = threading.Condition()
        """Notified after each reconcile. Callers wait on it for tasks and removals."""
        self._wake = threading.Event()
        self._stopping = False
        self._logs: dict[str, logs.Log] = {}
        self._networks: dict[str, network.Network] = {}
        self._lock = threading.Lock()
        self._thread = threading.Thread(target=self._run, name="manager", daemon=True)
        records_store.listeners.append(self._on_change)

    # -- The background thread

    def start(self) -> None:
        """Start the background thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop all threads. The machines keep running."""
        self._stopping = True
        self._wake.set()
        self._thread.join(10)
        for supervisor in list(self.hosts.values()):
            supervisor.stop()

    def wake(self) -> None:
        """Wake the background thread."""
        self._wake.set()

    def _on_change(self, models: set[str]) -> None:
        for (uuid, _), supervisor in list(self.hosts.items()):
            if uuid in models:
                supervisor.wake_agents()
        self._wake.set()

    def _run(self) -> None:
        while not self._stopping:
            self._wake.clear()
            pause: float | None = None
            try:
                pause = self._reconcile()
                self.store.clear_failure()
            except Exception as error:
                self.store.report_failure(error)
                pause = 1.0
            with self.reconciled:
                self.reconciled.notify_all()
            self._wake.wait(pause)

    def _reconcile(self) -> float | None:
        """Reconcile all models, and return the seconds until the next deadline, or None."""
        deadlines: list[float] = []
        for state in list(self.store.states.values()):
            if state.uuid not in self.store.models:
                continue
            self._reconcile_hosts(state)
            with self.store.transaction():
                deadline = leases.update_all(
                    state, lambda unit, model=state: self.is_connected(model, unit)
                )
                deadlines += [] if deadline is None else [deadline]
                deadlines += self._force_due_removals(state)
                self._remove_dead_storage(state)
        return max(0.02, min(deadlines) - time.time()) if deadlines else None

    def _force_due_removals(self, state: store.ModelState) -> list[float]:
        """Remove each unit whose agent has not finished a `remove-unit --force` by the deadline.

        Return the deadlines of the forced removals that are not due yet.
        """
        later: list[float] = []
        for unit in state.units:
            if unit.force_at is None or unit.name not in state.units:
                continue
            if unit.force_at <= time.time():
                lifecycle.force_remove_unit(state, unit)
                lifecycle.remove_finished_applications(state)
            else:
                later.append(unit.force_at)
        return later

    def _remove_dead_storage(self, state: store.ModelState) -> None:
        for instance in state.storage:
            if instance.life == records.DEAD:
                state.storage.remove(instance.id)
                if instance.directory:
                    disk.Volume(pathlib.Path(instance.directory)).destroy()

    def _reconcile_hosts(self, state: store.ModelState) -> None:
        with self.store.lock:
            names = state.machines.names()
        for name in names:
            key = (state.uuid, name)
            if key not in self.hosts:
                added = self.hosts[key] = self._make_host(state, name)
                added.start()
        for key, supervisor in list(self.hosts.items()):
            if key[0] == state.uuid:
                if supervisor.removed:
                    del self.hosts[key]
                else:
                    self._wake_if_needed(state, key[1], supervisor)

    def _wake_if_needed(self, state: store.ModelState, name: str, supervisor: host.Host) -> None:
        with self.store.lock:
            record = state.machines.get(name)
            units = {unit.name for unit in state.units_on(name)}
            waiting = any(i.machine == name and i.attachment == "attaching" for i in state.storage)
        dead = record is None or record.life == records.DEAD
        living = {unit for unit, runner in supervisor.agents.items() if runner.is_alive()}
        removed = set(supervisor.agents) - units
        if dead or (supervisor.available and (units != living or removed or waiting)):
            supervisor.wake()

    def is_connected(self, state: store.ModelState, unit: records.Unit) -> bool:
        """Return whether a unit's agent is running and can reach the controller."""
        supervisor = self.hosts.get((state.uuid, unit.machine))
        runner = supervisor.agents.get(unit.name) if supervisor and supervisor.available else None
        return bool(runner and runner.ready)

    # -- Machines, networks and logs

    def _make_host(self, state: store.ModelState, name: str) -> host.Host:
        return host.Host(
            state,
            name,
            lambda: self._make_machine(state, name),
            self.log(state),
            self.home,
            self.wake,
        )

    def directory(self, state: store.ModelState) -> pathlib.Path:
        """Return the directory that holds a model's machines, network and log."""
        return self.home / "models" / state.uuid

    def network(self, state: store.ModelState) -> network.Network:
        """Return a model's network, after bringing it up if necessary."""
        with self._lock:
            if state.uuid not in self._networks:
                net = network.Network(self.directory(state) / "network")
                net.up()
                self._networks[state.uuid] = net
            return self._networks[state.uuid]

    def _make_machine(self, state: store.ModelState, name: str) -> machine.Machine:
        net = self.network(state)
        record = state.machines[name]
        address = net.address(int(name))
        if not record.address:
            with self.store.transaction():
                state.machines[name].address = str(address)
                state.machines[name].gateway = str(net.gateway)
        directory = self.directory(state) / "machines" / name
        if record.status.current == "running" and (directory / "machine.json").exists():
            return machine.Machine.load(directory)
        return machine.Machine(
            directory,
            image=image.ensure_selected(self.home),
            name=f"{state.name}/{name}",
            hostname=record.hostname,
            network=net,
            address=address,
        )

    def log(self, state: store.ModelState) -> logs.Log:
        """Return a model's log."""
        with self._lock:
            if state.uuid not in self._logs:
                self._logs[state.uuid] = logs.Log(self.directory(state) / "model.log")
            return self._logs[state.uuid]

    def host(self, state: store.ModelState, name: str) -> host.Host:
        """Return the `Host` that runs a machine, or raise `KeyError`."""
        return self.hosts[state.uuid, name]

    def agent(self, state: store.ModelState, unit: records.Unit) -> agent.Agent | None:
        """Return a unit's agent, or None if it is not running."""
        supervisor = self.hosts.get((state.uuid, unit.machine))
        return supervisor.agents.get(unit.name) if supervisor else None

    def wait(self, done: object, timeout: float) -> bool:
        """Wait up to `timeout` seconds until `done()` is true, and return whether it is."""
        deadline = time.monotonic() + timeout
        with self.reconciled:
            while not done():  # type: ignore[operator]
                rest = deadline - time.monotonic()
                if rest <= 0:
                    return False
                self.reconciled.wait(rest)
        return True

    def remove_model_files(self, state: store.ModelState) -> None:
        """Remove the network and the files of a destroyed model from the host."""
        with self._lock:
            net = self._networks.pop(state.uuid, None)
            self._logs.pop(state.uuid, None)
        if net is None and (self.directory(state) / "network").exists():
            net = network.Network(self.directory(state) / "network")
        if net is not None:
            with contextlib.suppress(Exception):
                net.down()
        volumes = self.home / "storage" / state.uuid
        for directory in volumes.glob("*"):
            disk.Volume(directory).destroy()
        for folder in (self.directory(state), volumes):
            shutil.rmtree(folder, ignore_errors=True)
