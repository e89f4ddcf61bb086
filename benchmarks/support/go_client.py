"""Build and run `benchmarks/client`, which reports what etcd's own Go client sees."""

from __future__ import annotations

import dataclasses
import functools
import json
import subprocess
import time
from typing import TYPE_CHECKING

import releases

from benchmarks import ROOT

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Sequence

    from tls.pem_files import TLSFiles

_MARGIN = 2.0  # seconds of requests before and after the work
_EXIT_TIMEOUT = 120.0  # seconds


@dataclasses.dataclass(frozen=True)
class Report:
    """What the client saw. `errors` has an entry for each failed request. Times are in seconds."""

    requests: int
    errors: list[str]
    slowest: float
    lost_leases: int
    lost_events: int


@functools.cache
def build() -> pathlib.Path:
    """Compile the client with the modules of the bundled etcd, and return its path."""
    pins, program = releases.PINS / releases.BUNDLED[-1], ROOT / "build" / "bench-client"
    source = ROOT / "benchmarks" / "client" / "main.go"
    arguments = ["build", *releases.GO_FLAGS, "-o", str(program), str(source)]
    releases.toolchain(pins, releases.host_cache()).run(arguments, pins)
    return program


def measure_write_rate(endpoints: Sequence[str], tls: TLSFiles) -> float:
    """Return the writes per second that the cluster accepts from many concurrent writers."""
    command = [build(), "flood", tls.ca, tls.cert, tls.key, *endpoints]
    return float(subprocess.check_output(command, env={}, timeout=_EXIT_TIMEOUT))


def observe(work: Callable[[], object], endpoints: Sequence[str], tls: TLSFiles) -> Report:
    """Run the client during `work`, and return its report."""
    command = [build(), "observe", tls.ca, tls.cert, tls.key, *endpoints]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={}, start_new_session=True
    ) as client:
        if not client.stdout or client.stdout.readline() != b"ready\n":
            raise RuntimeError("The Go client could not connect")
        time.sleep(_MARGIN)
        work()
        time.sleep(_MARGIN)
        return Report(**json.loads(client.communicate(timeout=_EXIT_TIMEOUT)[0]))
