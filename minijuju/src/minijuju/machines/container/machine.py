"""Machines: systemd-nspawn containers, each with its own systemd, address and disk.

No state is kept in the process that started a machine. `machine.json` in its directory describes
it, and its control group shows whether it is running. So any process can take it over::

    Machine.load(directory).state()

A machine's root directory is an overlay on the shared image. Its writes go to a sparse ext4 file
of limited size.
"""

import contextlib
import functools
import hashlib
import ipaddress
import os
import pathlib
import shutil
import signal
import time
import uuid
lazy from collections.abc import Generator, Iterable

from minijuju.machines import system
from minijuju.machines.container import commands, control_group, launcher
from minijuju.machines.container import disk as disks
from minijuju.machines.container import network as networks
from minijuju.machines.container import spec as specs

RUN_DIRECTORY = "/var/lib/minijuju"
"""The path at which `Machine.run_dir` is mounted in the machine."""

_READY = "run/minijuju-ready"
_DPKG_OPTIONS = "etc/dpkg/dpkg.cfg.d/minijuju"
_SIGNAL_POWEROFF = signal.SIGRTMIN + 4  # systemd(1), "Signals"
_SIGNAL_REBOOT = signal.SIGRTMIN + 5


class Machine(commands.Commands):
    """A machine, which may be running or stopped.

    The constructor has no side effects; call `create` to create the machine. All methods can be
    called from any process and any thread.

    Args:
        directory: holds all of the machine's files. The names of the machine's control group and
            network interface on the host are derived from this path.
        image: the root directory of an image, from `image.ensure()`.
        name: the name to use in messages.
        hostname: the machine's hostname.
        network: the machine's network, which must be up when the machine starts.
        address: its IPv4 address in that network. The IPv6 address is derived from it.
        disk_size: the size of its disk in bytes.
    """

    def __init__(
        self,
        directory: pathlib.Path,
        *,
        image: pathlib.Path,
        name: str,
        hostname: str,
        network: networks.Network,
        address: ipaddress.IPv4Address | str,
        disk_size: int = disks.DEFAULT_SIZE,
    ):
        self.directory = directory.resolve()
        self.image = image
        self.name = name
        self.hostname = hostname
        self.network = network
        self.address = ipaddress.IPv4Address(address)
        digest = hashlib.sha256(str(self.directory).encode()).hexdigest()
        self.id = f"mj{digest[:8]}"
        self._machine_id = uuid.UUID(digest[:32]).hex
        self.disk = disks.Disk(self.directory / "disk.img", self.directory / "disk", disk_size)

    @classmethod
    def load(cls, directory: pathlib.Path) -> Machine:
        """Return the machine that was created in a directory.

        Raises:
            system.Error: the directory holds no machine.
        """
        spec = specs.Spec.read(directory)
        return cls(
            directory,
            image=pathlib.Path(spec.image),
            name=spec.name,
            hostname=spec.hostname,
            network=networks.Network(pathlib.Path(spec.network)),
            address=spec.address,
            disk_size=spec.disk_size,
        )

    # -- Properties and state

    @property
    def interface(self) -> str:
        """The name of the host's end of the machine's veth pair."""
        return f"vb-{self.id}"

    @property
    def address6(self) -> ipaddress.IPv6Address | None:
        """The machine's IPv6 address, or None if its network has no IPv6."""
        return self.network.address6(self.address)

    @property
    def root(self) -> pathlib.Path:
        """The host path of the machine's root directory, writable even while it is stopped.

        This path shows only the files on the machine's disk. To see /run and attached directories
        too, use `live_root`.
        """
        if not os.path.ismount(self._root):
            with self._locked():  # `cut_power` may be replacing the disk's file.
                self._mount()
        return self._root

    @property
    def live_root(self) -> pathlib.Path:
        """The host path of the root directory as the machine's own processes see it.

        Raises:
            system.Error: the machine is not running.
        """
        return pathlib.Path(f"/proc/{self._require_init_pid()}/root")

    @property
    def run_dir(self) -> pathlib.Path:
        """A host directory for sockets, which is mounted at `RUN_DIRECTORY` in the machine."""
        return self.directory / "run"

    @property
    def console(self) -> pathlib.Path:
        """The file with the machine's console output since it was last started."""
        return self.directory / "console.log"

    @property
    def boot_id(self) -> str | None:
        """An ID that changes with each boot, or None while the machine is not running."""
        pid = self.init_pid()
        if pid is None:
            return None
        try:
            path = pathlib.Path(f"/proc/{pid}/root/proc/sys/kernel/random/boot_id")
            return path.read_text().strip()
        except OSError:
            return None

    def state(self) -> control_group.State:
        """Return whether the machine is running, paused or stopped."""
        return self._group.state()

    def ready(self) -> bool:
        """Return whether the machine has booted far enough to run commands."""
        pid = self.init_pid()
        return pid is not None and os.path.exists(f"/proc/{pid}/root/{_READY}")

    def init_pid(self) -> int | None:
        """Return the host PID of the machine's init process, or None if it is stopped."""
        return self._group.init_pid()

    # -- Lifecycle

    def create(self) -> None:
        """Create the machine without starting it, replacing any machine in the directory."""
        with self._locked():
            self._wipe()
            self.run_dir.mkdir(parents=True, exist_ok=True)
            self._save(())
            self.disk.create()
            self._mount()
            # The image is built without flushes, but a power cut must not empty a new package.
            options = (self._root / _DPKG_OPTIONS).read_text()
            system.write(self._root, _DPKG_OPTIONS, options.replace("force-unsafe-io\n", ""))
            self._configure()

    def start(self, timeout: float = 60) -> None:
        """Boot or resume the machine unless it is running, and wait until it can run commands.

        Args:
            timeout: the timeout in seconds.

        Raises:
            system.Error: the machine did not boot. The message ends with its console output.
        """
        with self._locked():
            if self.state() is control_group.State.STOPPED:
                self._power_off()
                self._mount()
                for volume in self._volumes():
                    volume.mount()
                self._save(self.attachments())
                self._spawn()
        if self.state() is control_group.State.PAUSED:
            self.resume()
        self._wait_ready(time.monotonic() + timeout)

    def stop(self, timeout: float = 30) -> None:
        """Shut the machine down cleanly, and kill it if that takes more than `timeout` seconds."""
        if self.state() is control_group.State.PAUSED:
            self.resume()
        pid = self.init_pid()
        if pid is not None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, _SIGNAL_POWEROFF)
            with contextlib.suppress(TimeoutError):
                system.wait(lambda: self.state() is control_group.State.STOPPED, timeout)
        self.kill()

    def kill(self) -> None:
        """Kill all of the machine's processes at once, whatever its state.

        Unlike after `cut_power`, data that they wrote but did not flush stays on the disk.
        """
        self._group.kill()
        with self._locked():
            self._power_off()

    def cut_power(self) -> str:
        """Stop the machine at once, and lose whatever was not flushed to its disk and volumes.

        Returns:
            "", or the reason why unflushed data was kept. The machine stops in either case.
        """
        problem = ""
        stopped: list[disks.Disk] = []
        with self._locked():
            try:
                if self.state() is not control_group.State.STOPPED:
                    self._group.freeze(frozen=True)  # No process may react to its failing disk.
                    self.disk.clear_limit()
                    for disk in (self.disk, *self._volumes()):
                        disk.cut_off()
                        stopped.append(disk)
            except system.Error as error:
                problem = str(error)
            finally:
                self._power_off()
            if stopped:
                disks.unmount(self._root)
            for disk in stopped:
                disk.recover()
        return problem

    def flush(self) -> None:
        """Make the files that were written through `root` survive a power cut."""
        self.disk.flush()

    def pause(self) -> None:
        """Freeze all of the machine's processes. Connections stay open, but get no response.

        Raises:
            system.Error: the machine is not running.
        """
        self._freeze(frozen=True)

    def resume(self) -> None:
        """Resume a paused machine."""
        self._freeze(frozen=False)

    def reboot(self, timeout: float = 180) -> None:
        """Reboot the machine cleanly, as `systemctl reboot` does, and wait until it is up.

        By default, systemd gives each service 90 seconds to stop.
        """
        before = self.boot_id
        os.kill(self._require_init_pid(), _SIGNAL_REBOOT)
        end = time.monotonic() + timeout
        try:
            system.wait(lambda: self.boot_id not in (None, before), timeout)
        except TimeoutError:
            raise system.Error(f"Machine {self.name} did not reboot in {timeout:g} s.") from None
        self._wait_ready(end)

    def destroy(self) -> None:
        """Remove the machine and everything that it has on the host, if it exists."""
        self._group.kill()
        with self._locked():
            self._wipe()
            self._lock.unlink(missing_ok=True)

    # -- Commands, storage and faults

    def command_prefix(self) -> list[str]:
        """Return the command prefix that enters the machine.

        Raises:
            system.Error: the machine is not running.
        """
        group = self._group.payload / "minijuju"
        return [*launcher.inside_command("exec"), str(self._require_init_pid()), str(group)]

    def attachments(self) -> tuple[specs.Attachment, ...]:
        """Return the attached host directories, in the order in which they were attached."""
        return specs.Spec.read(self.directory).attachments

    def attach(self, host_dir: pathlib.Path, inside_path: str, *, read_only: bool = False) -> None:
        """Bind-mount a host directory into the machine, now and after each reboot.

        Args:
            host_dir: the directory. Mounts below it are included.
            inside_path: the mount point in the machine, which is created if necessary.
            read_only: whether to mount it read-only.
        """
        self._attach(specs.Attachment(str(host_dir.resolve()), inside_path, read_only))

    def attach_volume(self, directory: pathlib.Path, inside_path: str) -> None:
        """Like `attach`, for the `disk.Volume` in `directory`. It is created if it is new."""
        volume = disks.Volume(directory.resolve())
        volume.ensure()
        source = str(volume.content)
        self._attach(specs.Attachment(source, inside_path, volume=str(volume.directory)))

    def _attach(self, attachment: specs.Attachment) -> None:
        with self._locked():
            rest = [other for other in self.attachments() if other.target != attachment.target]
            self._save([*rest, attachment])
            pid = self.init_pid()
            if pid is not None:
                mode = "ro" if attachment.read_only else "rw"
                system.run(
                    *launcher.inside_command("attach"),
                    str(pid),
                    attachment.source,
                    attachment.target,
                    mode,
                )

    def detach(self, inside_path: str, *, force: bool = False) -> None:
        """Unmount a directory that `attach` mounted.

        If a `Disk` was attached when the machine booted, the machine keeps that disk's loop device
        in use until the machine stops. This is because systemd-nspawn before version 253 never
        releases the host's mounts. The disk can still be attached to another machine.

        Args:
            inside_path: the mount point that was given to `attach`.
            force: unmount it even if it is in use. Processes keep the files that they have open.

        Raises:
            system.CommandError: the directory is in use.
        """
        with self._locked():
            pid = self.init_pid()
            if pid is not None:
                mode = "lazy" if force else "now"
                system.run(*launcher.inside_command("detach"), str(pid), inside_path, mode)
            self._save(
                [
                    attachment
                    for attachment in self.attachments()
                    if attachment.target != inside_path
                ]
            )

    def readdress(self, address: ipaddress.IPv4Address | str) -> None:
        """Replace the machine's address, now and for all later boots.

        Raises:
            system.CommandError: the running machine could not change its address.
        """
        with self._locked():
            old = [
                f"address del {each}\n" for each in self.network.address_arguments(self.address)
            ]
            self.address = ipaddress.IPv4Address(address)
            self._mount()
            self._save(self.attachments())
            self._configure()
            if self.init_pid() is not None:
                new = [
                    f"address add {each}\n"
                    for each in self.network.address_arguments(self.address)
                ]
                self.run(["ip", "-batch", "-"], input="".join(old + new))

    def fill_disk(self, leave: int = 0) -> None:
        """Allocate all free space on the machine's disk except `leave` bytes."""
        self._mount()
        self.disk.fill(leave)

    def free_disk(self) -> None:
        """Release the space that `fill_disk` allocated."""
        self._mount()
        self.disk.free()

    def slow_disk(self, iops: int) -> None:
        """Limit the disk to `iops` reads and `iops` writes per second. 0 removes the limit.

        A power cut removes the limit. So does `kill`, if the host uses cgroup v2 for I/O limits.

        Raises:
            system.Error: the machine is not running, or the kernel does not support I/O limits.
        """
        self._require_init_pid()
        self._mount()
        try:
            self.disk.limit_iops(iops, self._group)
        except OSError as error:
            raise system.Error(
                f"Cannot limit the disk I/O of machine {self.name}: {error}."
            ) from error

    # -- Internals

    @property
    def _root(self) -> pathlib.Path:
        return self.directory / "root"

    @functools.cached_property
    def _group(self) -> control_group.ControlGroup:
        return control_group.ControlGroup(self.id)

    @contextlib.contextmanager
    def _locked(self) -> Generator[None]:
        with system.locked(self._lock):
            yield

    @property
    def _lock(self) -> pathlib.Path:
        # Keep the lock file outside the machine's directory, because that directory is deleted
        # while the lock is held.
        return self.directory.with_name(f".{self.directory.name}.lock")

    def _save(self, attachments: Iterable[specs.Attachment]) -> None:
        spec = specs.Spec(
            id=self.id,
            machine_id=self._machine_id,
            image=str(self.image),
            name=self.name,
            hostname=self.hostname,
            network=str(self.network.directory),
            bridge=self.network.bridge,
            address=str(self.address),
            disk_size=self.disk.size,
            cgroup=str(self._group.path),
            attachments=tuple(attachments),
        )
        spec.write(self.directory)

    def _volumes(self) -> list[disks.Volume]:
        """Return the attached volumes, except those that were destroyed meanwhile."""
        named = (pathlib.Path(each.volume) for each in self.attachments() if each.volume)
        return [volume for volume in map(disks.Volume, named) if volume.file.exists()]

    def _mount(self) -> None:
        self.disk.mount_overlay(self.image, self._root)

    def _configure(self) -> None:
        """Write the machine's own hostname, machine ID and addresses to its root directory."""
        files = {
            "etc/hostname": f"{self.hostname}\n",
            "etc/machine-id": f"{self._machine_id}\n",
            "etc/hosts": (
                f"127.0.0.1 localhost\n127.0.1.1 {self.hostname}\n"
                "::1 localhost ip6-localhost ip6-loopback\n"
            ),
            "etc/minijuju/network": self.network.boot_commands(self.address),
        }
        for name, text in files.items():
            system.write(self._root, name, text)
        self.flush()

    def _spawn(self) -> None:
        process = launcher.launch(self.directory, self._group, self.console)

        def settled() -> bool:
            return process.poll() is not None or self.state() is not control_group.State.STOPPED

        with contextlib.suppress(TimeoutError):
            system.wait(settled, 5)

    def _wait_ready(self, end: float) -> None:
        def settled() -> bool:
            return self.ready() or self.state() is control_group.State.STOPPED

        with contextlib.suppress(TimeoutError):
            system.wait(settled, end - time.monotonic())
        if not self.ready():
            text = self.console.read_text(errors="replace") if self.console.exists() else ""
            tail = "\n".join(text.splitlines()[-15:])
            raise system.Error(f"Machine {self.name} did not boot. Its console ends with:\n{tail}")

    def _require_init_pid(self) -> int:
        pid = self.init_pid()
        if pid is None:
            raise system.Error(f"Machine {self.name} is not running.")
        return pid

    def _freeze(self, *, frozen: bool) -> None:
        if self.state() is control_group.State.STOPPED:
            raise system.Error(f"Machine {self.name} is not running.")
        self._group.freeze(frozen=frozen)
        wanted = control_group.State.PAUSED if frozen else control_group.State.RUNNING
        try:
            system.wait(lambda: self.state() in (wanted, control_group.State.STOPPED), 10)
        except TimeoutError:
            verb = "pause" if frozen else "resume"
            raise system.Error(f"Machine {self.name} did not {verb} in 10 s.") from None

    def _power_off(self) -> None:
        """Kill the machine's processes, and remove its control groups and network interface."""

        def gone() -> bool:
            self._group.kill()
            return self.state() is control_group.State.STOPPED and self._group.remove()

        try:
            system.wait(gone, 30)
        except TimeoutError:
            raise system.Error(f"Cannot kill the processes of machine {self.name}.") from None
        if pathlib.Path("/sys/class/net", self.interface).exists():
            with contextlib.suppress(system.CommandError):
                system.run("ip", "link", "delete", self.interface)
        with contextlib.suppress(OSError):
            os.rmdir(f"/run/systemd/nspawn/propagate/{self.id}")

    def _wipe(self) -> None:
        self._power_off()
        self.disk.clear_limit()
        self.network.heal(self)
        disks.unmount(self._root)
        self.disk.unmount()
        shutil.rmtree(self.directory, ignore_errors=True)
