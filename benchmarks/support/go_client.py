"""Build and run `benchmarks/client`, which reports what etcd's own Go client sees."""

import contextlib
import dataclasses
import functools
import json
import subprocess
import time
from typing import TYPE_CHECKING

import releases

from benchmarks import ROOT
from benchmarks.support.figures import log

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Generator, Sequence

    from tls.pem_files import TLSFiles

_MARGIN = 2.0  # seconds of requests after the work
_LOGGED = 5  # errors of each kind
_EXIT_TIMEOUT = 120.0  # seconds


@dataclasses.dataclass(frozen=True)
class Load:
    """The client's writes and reads per second, and its number of watchers."""

    writes: int
    reads: int
    watchers: int


@dataclasses.dataclass(frozen=True)
class Report:
    """What the client saw in a period. Times are in seconds.

    Attributes:
        leader_errors: an entry for each failed request that was in flight at a change of leader.
        other_errors: an entry for each other failed request.
        lost_leases: how often a lease expired although the client kept it alive.
        lost_events: the events that a watch skipped, plus the watches that stopped delivering.
    """

    seconds: float
    requests: int
    leader_errors: list[str]
    other_errors: list[str]
    p99: float
    slowest: float
    lost_leases: int
    lost_events: int


class RunningClient:
    """The client's process. Its reports together cover every request."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        if not (process.stdin and process.stdout and process.stdout.readline() == b"ready\n"):
            raise RuntimeError("The Go client could not connect")
        self._input, self._output = process.stdin, process.stdout

    def observe(self, work: Callable[[], object]) -> Report:
        """Run `work`, and return what the client has seen since the previous report."""
        work()
        time.sleep(_MARGIN)
        self._input.write(b"\n")
        self._input.flush()
        report = Report(**json.loads(self._output.readline()))
        log(f"{report.requests} requests in {report.seconds:.0f} s, p99 {report.p99:.2f} s")
        for error in (*report.leader_errors[:_LOGGED], *report.other_errors[:_LOGGED]):
            log(f"Failed at {error}")
        return report


@functools.cache
def build(name: str = "client") -> pathlib.Path:
    """Compile a program of `benchmarks/` with the modules of the bundled etcd. Return its path."""
    pins, program = releases.PINS / releases.DEFAULT, ROOT / "build" / f"bench-{name}"
    source = ROOT / "benchmarks" / name / "main.go"
    arguments = ["build", *releases.GO_FLAGS, "-o", str(program), str(source)]
    releases.toolchain(pins, releases.host_cache()).run(arguments, pins)
    return program


def measure_write_rate(endpoints: Sequence[str], tls: TLSFiles, seconds: int) -> float:
    """Return the writes per second that the cluster accepts from many concurrent writers."""
    command = [build(), f"-flood={seconds}s", tls.ca, tls.cert, tls.key, *endpoints]
    return float(subprocess.check_output(command, env={}, timeout=_EXIT_TIMEOUT))


@contextlib.contextmanager
def running(load: Load, endpoints: Sequence[str], tls: TLSFiles) -> Generator[RunningClient]:
    """Run the client during the block."""
    flags = [f"-{name}={value}" for name, value in dataclasses.asdict(load).items()]
    command = [build(), *flags, tls.ca, tls.cert, tls.key, *endpoints]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={}, start_new_session=True
    ) as process:
        client = RunningClient(process)
        client.observe(lambda: None)  # Leave out the time in which it creates its watches.
        yield client
