"""API methods for machines: adding and removing them, spaces, SSH access and fault injection."""

import contextlib
import itertools
import os
import pathlib
import selectors
import shutil
import subprocess
import tarfile
from typing import Any

from minijuju.agent import actions
from minijuju.agent.process import open_pidfd
from minijuju.controller import deployment
from minijuju.controller.api.base import ApiBase
from minijuju.model import errors, records
from minijuju.model.rules import lifecycle, spaces
lazy from minijuju.machines import host
lazy from minijuju.machines.container import machine
lazy from minijuju.model import store

PROVISIONING_SECONDS = 30.0
"""How long a command waits for a machine that is still being provisioned."""
FIRST_SPARE_ADDRESS = 512
"""The first address number that `chaos readdress` assigns. New machines use lower numbers."""


class MachineApi(ApiBase):
    """The machine methods of `controller.Controller`."""

    def add_machine(
        self,
        model: str,
        count: int = 1,
        base: str = "",
        constraints: dict[str, str] | None = None,
        placement: str = "",
    ) -> list[str]:
        """Add empty machines, and return their IDs."""
        state = self.state(model)
        with self.store.transaction():
            added = [
                deployment.new_machine(
                    state,
                    base or deployment.DEFAULT_BASE,
                    constraints or {},
                    placement=placement,
                    keep=True,
                )
                for _ in range(count)
            ]
        return [record.id for record in added]

    def add_space(self, model: str, name: str, subnets: list[str]) -> None:
        """Move subnets to a new space."""
        state = self.state(model)
        known = spaces.subnets(self.manager.network(state))
        with self.store.transaction():
            spaces.add(state.model, known, name, subnets)

    def subnets(self, model: str) -> dict[str, str]:
        """Return the space of each subnet."""
        state = self.state(model)
        found = spaces.subnets(self.manager.network(state))
        return {subnet: spaces.space_of(state.model, subnet) for subnet in found}

    def remove_machine(
        self,
        model: str,
        machines: list[str],
        force: bool = False,
        keep: bool = False,
        dry_run: bool = False,
    ) -> dict[str, Any]:
        """Remove machines. The result has the same keys as that of `remove_unit`."""
        state = self.state(model)
        messages: list[str] = []
        failed: list[str] = []
        with self.store.transaction():
            for name in machines:
                record = state.machines.get(name)
                if record is None:
                    failed.append(f"removing machine {name} failed: machine {name} not found")
                    continue
                units = state.units_on(name)
                if units and not force:
                    names = ", ".join(unit.name for unit in units)
                    failed.append(
                        f"removing machine {name} failed: machine {name} hosts units: {names}"
                    )
                    continue
                messages.append(f"will remove machine {name}")
                if dry_run:
                    messages += [f"- will remove unit {unit.name}" for unit in units]
                    continue
                for unit in units:
                    if unit.name in state.units:
                        messages.append(f"- will remove unit {unit.name}")
                        lifecycle.force_remove_unit(state, unit)
                lifecycle.remove_finished_applications(state)
                record.life = records.DEAD
        return {"messages": messages, "errors": failed, "code": 1 if failed else 0}

    # -- SSH access

    def _host(self, state: store.ModelState, target: str) -> host.Host:
        """Return the `Host` that runs a machine.

        The target is a machine ID, a hostname, a unit or `APPLICATION/leader`.
        """
        name = target
        if "/" in target:
            name = actions.resolve_receiver(state, target).machine
        elif target not in state.machines:
            name = next((m.id for m in state.machines if m.hostname == target), target)
        if name not in state.machines:
            raise errors.JujuError(f"machine {target} not found")
        self.manager.wait(lambda: self._is_provisioned(state, name), PROVISIONING_SECONDS)
        if not self._is_provisioned(state, name):
            raise errors.JujuError(f"machine {name} is not provisioned yet")
        return self.manager.host(state, name)

    def _is_provisioned(self, state: store.ModelState, name: str) -> bool:
        found = self.manager.hosts.get((state.uuid, name))
        return bool(found and found.reconciled)

    def ssh_keys(self, model: str, add: list[str], remove: list[str]) -> None:
        """Add and remove the model's SSH keys. A key to remove is named by its text or comment."""
        state = self.state(model)
        with self.store.transaction(quiet=True):
            kept = [key for key in state.model.ssh_keys if not {key, *key.split()} & {*remove}]
            state.model.ssh_keys = [*kept, *add]

    def _reachable_machine(
        self, state: store.ModelState, target: str, direct: bool
    ) -> machine.Machine:
        if direct and not state.behaviour.ssh_through_controller:
            raise errors.JujuError("option provided but not defined: --direct", 2)
        found: Any = self._host(state, target)
        if state.behaviour.needs_ssh_key and not state.model.ssh_keys:
            raise errors.JujuError(f"ubuntu@{target}: Permission denied (publickey).", 255)
        if not found.reachable:
            raise errors.JujuError(f"opening connection to {target}: machine is not reachable")
        return found.machine

    def ssh(
        self,
        model: str,
        target: str,
        command: list[str],
        user: str = "ubuntu",
        direct: bool = False,
        fds: list[int] | None = None,
        caller: int = -1,
    ) -> int:
        """Run a command or a login shell in the target's machine, and return its exit code.

        `fds` are the caller's stdin, stdout and stderr, and `caller` is the descriptor of its
        connection. Like ssh, this joins the words of `command` with spaces.
        """
        if not fds:
            raise errors.JujuError("no standard streams were given")
        state = self.state(model)
        found = self._reachable_machine(state, target, direct)
        if state.behaviour.ssh_through_controller and not direct:
            user = "ubuntu"
        argv = ["/bin/bash", "-l"] if not command else ["/bin/bash", "-c", " ".join(command)]
        if command:
            argv[1:1] = ["-l"]
        process = found.popen(argv, user=user, stdin=fds[0], stdout=fds[1], stderr=fds[2])
        _wait_or_terminate(process, caller)
        return process.wait()

    def copy(
        self,
        model: str,
        source: str,
        destination: str,
        recursive: bool = False,
        direct: bool = False,
    ) -> None:
        """Copy files like `scp`. One path is `TARGET:PATH`, and the other is an absolute path."""
        state = self.state(model)
        if ":" in source:
            target, _, inside = source.partition(":")
            self._copy_out(
                self._reachable_machine(state, target, direct), inside, pathlib.Path(destination)
            )
        else:
            target, _, inside = destination.partition(":")
            self._copy_in(
                self._reachable_machine(state, target, direct),
                pathlib.Path(source),
                inside,
                recursive,
            )

    def _copy_out(self, found: machine.Machine, inside: str, destination: pathlib.Path) -> None:
        script = (
            "cd ~ubuntu; IFS=; for one in $0; do "
            'there=$(cd "$(dirname -- "$one")" && pwd) || exit; '
            'set -- "$@" -C "$there" --add-file="$(basename -- "$one")"; done; '
            'exec tar -cf - "$@"'
        )
        process = found.popen(
            ["/bin/bash", "-c", script, inside],
            user="ubuntu",
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        assert process.stdout and process.stderr
        with (
            contextlib.suppress(tarfile.ReadError),
            tarfile.open(fileobj=process.stdout, mode="r|") as archive,
        ):
            _extract(archive, destination)
        text = process.stderr.read().decode(errors="replace").strip()
        if process.wait():
            raise errors.JujuError(f"scp: {inside}: {text or 'no such file or directory'}")

    def _copy_in(
        self, found: machine.Machine, source: pathlib.Path, inside: str, recursive: bool
    ) -> None:
        if not source.exists():
            raise errors.JujuError(f"scp: {source}: No such file or directory")
        if source.is_dir() and not recursive:
            raise errors.JujuError(f"scp: {source}: not a regular file")
        script = (
            'cd ~ubuntu; to=${0:-.}; name=$1; if [ -d "$to" ]; then to="$to/$name"; fi; '
            'part=$(mktemp -d) && tar -xf - -C "$part" --no-same-owner && '
            'cp -a "$part/$name" "$to"; code=$?; rm -rf "$part"; exit $code'
        )
        process = found.popen(
            ["/bin/bash", "-c", script, inside, source.name],
            user="ubuntu",
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
        )
        assert process.stdin and process.stderr
        with contextlib.suppress(BrokenPipeError):
            with tarfile.open(fileobj=process.stdin, mode="w|") as archive:
                archive.add(source, source.name)
            process.stdin.close()
        text = process.stderr.read().decode(errors="replace").strip()
        if process.wait():
            raise errors.JujuError(f"scp: {inside}: {text}")

    # -- Fault injection

    def chaos(
        self,
        model: str,
        action: str,
        machine: str,
        others: list[str] | None = None,
        leave_mib: int = 0,
        iops: int = 0,
    ) -> str:
        """Inject a fault into a machine, or undo one. Juju has no such command.

        `machine` is an ID, a unit or a hostname. The `chaos` command describes each `action`.

        Returns:
            A warning if this host could inject only a part of the fault, otherwise "".
        """
        state = self.state(model)
        supervisor = self._host(state, machine)
        container: Any = supervisor.machine
        warning = ""
        if action in ("cut", "heal"):
            chosen = [self._host(state, other).machine for other in others or []] or None
            getattr(container.network, action)(container, chosen)
        elif action == "mute":
            container.network.mute(
                container, [self._host(state, other).machine for other in others or []]
            )
        elif action == "slow-disk":
            container.slow_disk(iops)
        elif action == "fill-disk":
            container.fill_disk(leave_mib * 2**20)
        elif action == "free-disk":
            container.free_disk()
        elif action in ("ignore-reboots", "allow-reboots"):
            with self.store.transaction(quiet=True):
                state.machines[supervisor.id].ignores_reboots = action == "ignore-reboots"
        elif action == "readdress":
            self._readdress(state, supervisor)
        elif action in ("kill", "start", "pause", "resume", "reboot"):
            if action in ("kill", "start"):
                with self.store.transaction(quiet=True):
                    state.machines[supervisor.id].wanted = (
                        "stopped" if action == "kill" else "running"
                    )
            if action != "kill":
                getattr(container, action)()
            elif problem := container.cut_power():
                warning = f"machine {supervisor.id} stopped, but kept unflushed data: {problem}"
            supervisor.wake()
            self._wait_for_power_state(supervisor, action)
        else:
            raise errors.JujuError(f'unknown chaos action "{action}"', 2)
        return warning

    def _readdress(self, state: store.ModelState, supervisor: host.Host) -> None:
        """Move a machine to an unused address. Its agents notice the change, as in Juju."""
        container: Any = supervisor.machine
        taken = {record.address for record in state.machines}
        free = map(str, map(container.network.address, itertools.count(FIRST_SPARE_ADDRESS)))
        address = next(each for each in free if each not in taken)
        container.readdress(address)
        with self.store.transaction():
            state.machines[supervisor.id].address = address

    def _wait_for_power_state(self, supervisor: host.Host, action: str) -> None:
        """Wait up to 30 seconds for the machine's status to show that it started or stopped."""
        up = action in ("start", "resume", "reboot")

        def settled() -> bool:
            record = supervisor.record
            return record is None or (
                supervisor.available == up and (record.agent.current == "started") == up
            )

        self.manager.wait(settled, 30)


def _extract(archive: tarfile.TarFile, destination: pathlib.Path) -> None:
    """Unpack an archive that holds one file or folder, and give it the path `destination`.

    If `destination` is an existing directory, put the file or folder inside that directory.
    """
    within = destination.is_dir()
    for entry in archive:
        first, _, rest = entry.name.partition("/")
        top = destination / first if within else destination
        path = top / rest if rest else top
        if entry.isdir():
            path.mkdir(parents=True, exist_ok=True)
        elif entry.isfile():
            content = archive.extractfile(entry)
            assert content
            with path.open("wb") as file:
                shutil.copyfileobj(content, file)
            path.chmod(entry.mode & 0o777)
        elif entry.issym():
            path.unlink(missing_ok=True)
            path.symlink_to(entry.linkname)


def _wait_or_terminate(process: subprocess.Popen[Any], caller: int) -> None:
    """Wait for a process to exit. Terminate it if the caller's connection closes first."""
    with contextlib.ExitStack() as stack:
        handle = open_pidfd(process.pid)
        stack.callback(os.close, handle)
        selector = stack.enter_context(selectors.DefaultSelector())
        selector.register(handle, selectors.EVENT_READ)
        if caller >= 0:
            selector.register(caller, selectors.EVENT_READ)
        ready = {key.fd for key, _ in selector.select()}
        if handle not in ready:
            process.terminate()
