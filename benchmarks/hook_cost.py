"""What every hook pays for: the charm's imports, and its calls of hook tools."""

import collections
import re
import statistics
import time
from typing import TYPE_CHECKING

from cluster_under_test import Cluster

from benchmarks.support import deployment
from benchmarks.support.figures import Benchmark, Figure, log

if TYPE_CHECKING:
    from collections.abc import Iterator

_ROUNDS = 15
_IMPORT_GOAL = 1.7
# Like a hook, this runs the packed bytecode, and leaves the garbage collector off for the imports.
_TIME_IMPORT = (
    "PYTHONPATH=lib:src venv/bin/python -c "
    "'import gc, time; gc.disable(); import {module}; print(time.process_time())'"
)
# Juju names a hook's context after the unit and the hook, with a random ending.
_TOOL_CALL = re.compile(r'running hook tool "(\S+)" for (\S+/\d+-(\S+)-\w+)$', re.MULTILINE)
_SETTLE = 20  # seconds for the hooks that were scheduled before the units became healthy


def measure() -> Iterator[Figure]:
    """Count the hook tools of a deployment of three units, and time the imports on one."""
    with deployment.temporary_model() as juju:
        juju.model_config({"logging-config": "<root>=INFO;jujuc=DEBUG"})
        juju.deploy(deployment.charm_file(), "etcd", num_units=3)
        cluster = Cluster(juju)
        cluster.wait_healthy(3)
        time.sleep(_SETTLE)
        calls = _TOOL_CALL.findall(juju.debug_log(limit=0))
        _log_calls(calls)
        hooks = len({context for _, context, _ in calls})
        yield Figure("Hook tools in a deployment of three units", len(calls), unit="calls")
        yield Figure("Hook tools in each of its hooks", len(calls) / hooks, unit="calls")
        yield _measure_imports(cluster)


def _log_calls(calls: list[tuple[str, str, str]]) -> None:
    """Log how often each kind of hook calls each tool, on average."""
    for hook in dict.fromkeys(hook for _, _, hook in calls):
        runs = len({context for _, context, name in calls if name == hook})
        tools = collections.Counter(tool for tool, _, name in calls if name == hook)
        counts = ", ".join(f"{tool} {count / runs:.1f}" for tool, count in tools.most_common())
        log(f"{hook} ({runs} hooks): {counts}")


def _measure_imports(cluster: Cluster) -> Figure:
    modules = ("charm, hook.run", "ops") * _ROUNDS
    script = "; ".join(_TIME_IMPORT.format(module=name) for name in modules)
    times = [float(line) for line in cluster.juju.exec(script, unit="etcd/0").stdout.split()]
    return Figure(
        "CPU time to import a full reconcile",
        statistics.median(times[0::2]),
        statistics.median(times[1::2]),
        _IMPORT_GOAL,
        against="Python with `ops` alone",
    )


BENCHMARKS = (Benchmark("hook-cost", "the imports and the hook tools of each hook", measure),)
