"""The cost of an idle unit: one `update-status` hook, and the keeper's memory."""

import pathlib
import statistics
import tempfile
import zipfile
from typing import TYPE_CHECKING

from benchmarks.support import deployment, process_usage
from benchmarks.support.figures import Benchmark, Figure

if TYPE_CHECKING:
    from collections.abc import Iterator

_UNITS, _ROUNDS = 3, 7
_KEEPER_LIMIT = 100  # MiB
_TIME_DISPATCH = """python3 -c '
import os, subprocess, time
os.environ.update(JUJU_DISPATCH_PATH="hooks/update-status", JUJU_HOOK_NAME="update-status")
began = time.monotonic()
subprocess.run(["./dispatch"], check=True)
print(time.monotonic() - began)'"""


def measure() -> Iterator[Figure]:
    """Compare `update-status` on the Juju leader with the same hook of an empty charm."""
    with deployment.deploy(_UNITS) as cluster, tempfile.TemporaryDirectory() as folder:
        cluster.juju.deploy(_pack_empty_charm(pathlib.Path(folder)), "empty")
        cluster.juju.wait(
            lambda status: status.apps["empty"].units["empty/0"].juju_status.current == "idle"
        )
        times: dict[str, list[float]] = {cluster.leader(): [], "empty/0": []}
        for _ in range(_ROUNDS):
            for unit, samples in times.items():
                output = cluster.juju.exec(_TIME_DISPATCH, unit=unit).stdout
                samples.append(float(output.strip().splitlines()[-1]))
        # The first round is left out, because it fills caches.
        charm, empty = (statistics.median(samples[1:]) for samples in times.values())
        yield Figure("One `update-status` hook", charm, empty, 4, against="an empty charm")
        keeper = process_usage.ProcessTable(process_usage.KEEPER).memory()
        yield Figure("Private memory of an idle keeper", keeper, _KEEPER_LIMIT, 1, "MiB", "limit")


def _pack_empty_charm(folder: pathlib.Path) -> pathlib.Path:
    """Return a charm with the same Python packages, whose code observes no events."""
    path = folder / "empty.charm"
    code = "import ops\n\n\nclass Empty(ops.CharmBase):\n    pass\n\n\nops.main(Empty)\n"
    replaced = ("src/", "metadata.yaml", "actions.yaml", "config.yaml")
    with zipfile.ZipFile(deployment.charm_file()) as old, zipfile.ZipFile(path, "w") as new:
        for item in old.infolist():
            if not item.filename.startswith(replaced):
                new.writestr(item, old.read(item.filename))
        new.writestr("metadata.yaml", "name: empty\nsummary: nothing\ndescription: nothing\n")
        new.writestr("src/charm.py", code)
    return path


BENCHMARKS = (Benchmark("update-status", "one update-status hook, and an idle keeper", measure),)
