"""The first `make demo`: in a fresh clone of the current commit, with empty caches.

The clone has its own caches and its own controller, so nothing else on this host is used or
changed. The exception is the host's apt packages, which are already installed.
"""

import os
import pathlib
import subprocess
import tempfile
from typing import TYPE_CHECKING

from benchmarks import ROOT
from benchmarks.support import process_usage
from benchmarks.support.figures import Benchmark, Figure, stopwatch

if TYPE_CHECKING:
    from collections.abc import Iterator

_GOAL = 270  # seconds, on two slow cores
_CACHES = ("MINIJUJU_CACHE", "PIP_CACHE_DIR", "UV_CACHE_DIR", "XDG_CACHE_HOME")
_NOT_INHERITED = ("DEMO_", "JUJU_", "MAKE", "MFLAGS", "MINIJUJU_", "PYTHON", "VIRTUAL_ENV")


def measure() -> Iterator[Figure]:
    """Time `make demo`. Its own output says when each step began and ended."""
    # /tmp may be in memory, and the clone needs several GiB.
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="first-demo-") as name:
        clone = pathlib.Path(name, "clone")
        env = _make_environment(pathlib.Path(name))
        reader = "--upload-pack=git -c 'safe.directory=*' upload-pack"  # The owner is not root.
        command = ["git", "clone", "--quiet", "--depth=1", reader, ROOT.as_uri(), str(clone)]
        subprocess.run(command, check=True, timeout=300)
        try:
            cpu_before = process_usage.host_cpu_seconds()
            with stopwatch() as seconds:
                _make("demo", clone, env)
                elapsed = seconds()
            cpu = process_usage.host_cpu_seconds() - cpu_before
        finally:
            _make("demo-down", clone, env)
    yield Figure("First `make demo`, with empty caches", elapsed, _GOAL, 1, against="limit")
    yield Figure("CPU time of the host during the first `make demo`", cpu)


def _make_environment(folder: pathlib.Path) -> dict[str, str]:
    """Return an environment with empty caches in `folder`, and without this checkout's tools."""
    env = {name: text for name, text in os.environ.items() if not name.startswith(_NOT_INHERITED)}
    paths = [path for path in env["PATH"].split(":") if not path.startswith(f"{ROOT}/")]
    caches = {name: str(folder / name.lower()) for name in _CACHES}
    return {**env, **caches, "PATH": ":".join(paths)}


def _make(target: str, clone: pathlib.Path, env: dict[str, str]) -> None:
    make = subprocess.Popen(["make", target], cwd=clone, env=env)
    try:
        make.wait()
    finally:
        make.wait()  # After Ctrl-C, let the demo remove its machines before the clone is deleted.
    if make.returncode:
        raise subprocess.CalledProcessError(make.returncode, make.args)


BENCHMARKS = (Benchmark("first-demo", "the first `make demo`, with empty caches", measure),)
