"""The control group (cgroup v2) that holds all processes of a machine."""

import contextlib
import enum
import errno
import functools
import os
import pathlib

from minijuju.machines import system


class State(enum.Enum):
    """The power state of a machine."""

    RUNNING = "running"
    PAUSED = "paused"
    STOPPED = "stopped"


class ControlGroup:
    """The control group of one machine. It does not exist while the machine is stopped.

    Args:
        name: the group's name on the host.
    """

    def __init__(self, name: str):
        self.path = _hierarchy() / name

    def state(self) -> State:
        """Return STOPPED if there are no processes, PAUSED if they are frozen, or RUNNING."""
        events = _read_flat_keyed(self.path / "cgroup.events")
        if events.get("populated") != "1":
            return State.STOPPED
        return State.PAUSED if events.get("frozen") == "1" else State.RUNNING

    @property
    def payload(self) -> pathlib.Path:
        """The child group in which systemd-nspawn runs the machine's processes."""
        return self.path / "machine" / "payload"

    def init_pid(self) -> int | None:
        """Return the host PID of the machine's init process, or None if there is none."""
        for group in (self.payload / "init.scope", self.payload):
            with contextlib.suppress(OSError):
                for line in (group / "cgroup.procs").read_text().split():
                    if _namespace_pid(line) == 1:
                        return int(line)
        return None

    def freeze(self, *, frozen: bool) -> None:
        """Freeze or thaw all processes."""
        (self.path / "cgroup.freeze").write_text("1" if frozen else "0")

    def limit(self, resource: str, text: str) -> None:
        """Set the limit of a resource such as `io`.

        Raises:
            OSError: the kernel rejected the limit.
        """
        (_hierarchy() / "cgroup.subtree_control").write_text(f"+{resource}")
        (self.path / f"{resource}.max").write_text(text)

    def kill(self) -> None:
        """Kill all processes in the group, if there are any."""
        with contextlib.suppress(FileNotFoundError):
            (self.path / "cgroup.kill").write_text("1")

    def remove(self) -> bool:
        """Remove the control group and its child groups, and return whether that succeeded.

        Removal fails if a process enters one of the groups at the same time.
        """
        try:
            for parent, _, _ in os.walk(self.path, topdown=False):
                os.rmdir(parent)
        except FileNotFoundError:
            return False
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
            return False
        return True


def _read_flat_keyed(file: pathlib.Path) -> dict[str, str]:
    """Parse a cgroup file with one `key value` per line. Return {} if it does not exist."""
    try:
        return dict(line.split(None, 1) for line in file.read_text().splitlines())
    except OSError:
        return {}


def _namespace_pid(pid: str) -> int | None:
    """Return a process's PID in its innermost namespace, or None if it is a host process."""
    with contextlib.suppress(OSError):
        for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines():
            if line.startswith("NSpid:"):
                numbers = line.split()[1:]
                return int(numbers[-1]) if len(numbers) > 1 else None
    return None


@functools.cache
def _hierarchy() -> pathlib.Path:
    """Return the mount point of the host's cgroup2 hierarchy, after mounting it if necessary."""
    for line in pathlib.Path("/proc/self/mounts").read_text().splitlines():
        _, point, filesystem, *_ = line.split()
        if filesystem == "cgroup2":
            return pathlib.Path(point)
    point = pathlib.Path("/run/minijuju/cgroup")
    point.mkdir(parents=True, exist_ok=True)
    system.run("mount", "-t", "cgroup2", "cgroup2", str(point))
    return point
