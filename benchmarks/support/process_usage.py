"""Memory and CPU time of the charm's processes.

The machines are containers, so their processes can be measured from the host.
"""

import contextlib
import dataclasses
import os
import pathlib
import threading
import time
from collections.abc import Iterable

from benchmarks.support.figures import MIB

HOOKS, KEEPER, ARCHIVER = b"src/charm.py", b"keeper.service", b"keeper.archiver"
"""Programs, each identified by the end of an argument of its Python process."""
_ETCD_PROGRAMS = (b"etcd", b"etcdctl", b"etcdutl")
_SAMPLE_INTERVAL = 0.1  # seconds
_EXEC_TIME = 2.0  # seconds for which a new process may still change its command line


@dataclasses.dataclass(frozen=True)
class _Process:
    parent: int
    argv: list[bytes]
    first_seen: float


class ProcessTable:
    """Finds the processes of some programs. It caches command lines, to make sampling cheap."""

    def __init__(self, *programs: bytes) -> None:
        self._programs = programs
        self._known: dict[int, _Process] = {}

    def trees(self) -> list[list[int]]:
        """Return a list of process IDs for each running instance of the program.

        Each list holds the instance's own process and its descendants.

        etcd and its tools are left out.
        """
        self._refresh()
        trees: dict[int, list[int]] = {}
        for pid, process in self._known.items():
            if os.path.basename(process.argv[0]) not in _ETCD_PROGRAMS and (
                root := self._root(pid)
            ):
                trees.setdefault(root, []).append(pid)
        return list(trees.values())

    def _refresh(self) -> None:
        now, previous, self._known = time.monotonic(), self._known, {}
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            process = previous.get(pid)
            if process is not None and now - process.first_seen > _EXEC_TIME:
                self._known[pid] = process
                continue
            with contextlib.suppress(OSError, IndexError):  # it has exited
                argv = pathlib.Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
                first_seen = process.first_seen if process else now
                self._known[pid] = _Process(int(_stat(pid)[1]), argv, first_seen)

    def _root(self, pid: int) -> int:
        """Return the nearest process at or above `pid` that runs the program, or 0."""
        while process := self._known.get(pid):
            if b"python" in process.argv[0] and any(
                word.endswith(self._programs) for word in process.argv
            ):
                return pid
            pid = process.parent
        return 0

    def memories(self) -> list[float]:
        """Return the private memory of each instance of the program, in MiB."""
        return [sum(map(_private_bytes, tree)) / MIB for tree in self.trees()]

    def memory(self) -> float:
        """Return the private memory of the program's largest instance, in MiB."""
        return max(self.memories(), default=0.0)

    def cpu_seconds(self) -> float:
        """Return the CPU time of all instances, including children that have exited."""
        return cpu_seconds(pid for tree in self.trees() for pid in tree)


class PeakMemory(threading.Thread):
    """Samples `ProcessTable.memory` during a `with` block. `mib` holds the largest sample."""

    def __init__(self, program: bytes = HOOKS, *others: bytes) -> None:
        super().__init__(daemon=True)
        self.mib = 0.0
        self._table = ProcessTable(program, *others)
        self._done = threading.Event()

    def run(self) -> None:
        """Sample until the block ends."""
        while not self._done.wait(_SAMPLE_INTERVAL):
            self.mib = max(self.mib, self._table.memory())

    def __enter__(self) -> PeakMemory:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()
        self.join()


def find_etcd(*starts: bytes) -> list[int]:
    """Return the IDs of the etcd servers that have an argument with one of these beginnings."""
    found: list[int] = []
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):  # it has exited
            program, *arguments = path.read_bytes().split(b"\0")
            if program.endswith(b"/etcd") and any(each.startswith(starts) for each in arguments):
                found.append(int(path.parent.name))
    return found


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time of some processes, including children that have exited."""
    ticks = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            ticks += sum(map(int, _stat(pid)[11:15]))  # proc(5): utime, stime, cutime, cstime
    return ticks / os.sysconf("SC_CLK_TCK")


def largest_mib(pids: Iterable[int]) -> float:
    """Return the private memory of the largest of some processes, in MiB."""
    return max(map(_private_bytes, pids)) / MIB


def host_cpu_seconds() -> float:
    """Return the time for which the host's cores have been busy since its boot."""
    fields = pathlib.Path("/proc/stat").read_text().split()[1:9]
    user, nice, system, _idle, _iowait, irq, softirq, steal = map(int, fields)
    return (user + nice + system + irq + softirq + steal) / os.sysconf("SC_CLK_TCK")


def _stat(pid: int) -> list[str]:
    """Return the fields of /proc/PID/stat that follow the program's name."""
    return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def _private_bytes(pid: int) -> int:
    """Return a process's resident memory without mapped files, which the kernel can reclaim."""
    with contextlib.suppress(OSError, ValueError):
        _, resident, shared, *_ = pathlib.Path(f"/proc/{pid}/statm").read_text().split()
        return (int(resident) - int(shared)) * os.sysconf("SC_PAGE_SIZE")
    return 0
