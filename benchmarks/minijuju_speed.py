"""A hook tool call and a machine start in minijuju, compared with a bare fork and a bare boot."""

import pathlib
import secrets
import statistics
import subprocess
import tempfile
import time
from typing import TYPE_CHECKING

from benchmarks import ROOT
from benchmarks.support import deployment
from benchmarks.support.figures import Benchmark, Figure, stopwatch
from minijuju.machines import image
from minijuju.testing import packing

if TYPE_CHECKING:
    from collections.abc import Iterator

    import jubilant

_CALLS, _BOOTS = 50, 5
_CALL_GOAL, _BOOT_GOAL = 10, 4
_BOOT_TIMEOUT = 60  # seconds

_TIME_CALLS = f"""python3 -c '
import statistics, subprocess, time
for command in (["is-leader", "--format=json"], ["true"]):
    samples = []
    for _ in range({_CALLS}):
        began = time.monotonic()
        subprocess.run(command, stdout=subprocess.DEVNULL, check=True)
        samples.append(time.monotonic() - began)
    print(statistics.median(samples) * 1000)
'"""

_MOUNT_CGROUPS = "mount -t cgroup2 cgroup2 /sys/fs/cgroup; group=/sys/fs/cgroup/$1; "
_BOOT = """\
mkdir "$group"; echo $$ >"$group/cgroup.procs"
exec systemd-nspawn --boot --register=no --keep-unit --settings=no --private-network \\
    --volatile=overlay --console=read-only --machine="$1" --directory="$0"
"""
_REMOVE_CGROUP = 'find "$group" -depth -type d -exec rmdir {} +'


def measure() -> Iterator[Figure]:
    """Measure the median time of a hook tool call and of a machine start in minijuju."""
    with deployment.temporary_model() as juju, tempfile.TemporaryDirectory() as folder:
        probe = packing.pack(ROOT / "minijuju" / "charms" / "probe", pathlib.Path(folder))
        juju.deploy(probe, "probe")
        juju.wait(
            lambda status: status.apps["probe"].units["probe/0"].juju_status.current == "idle"
        )
        call, fork = map(float, juju.exec(_TIME_CALLS, unit="probe/0").stdout.split())
        yield Figure("A hook tool call in minijuju", call, fork, _CALL_GOAL, "ms", "a fork")
        added = statistics.median(_add_machine(juju) for _ in range(_BOOTS))
    bare = statistics.median(_boot_container() for _ in range(_BOOTS))
    yield Figure("A new machine in minijuju", added, bare, _BOOT_GOAL, against="systemd-nspawn")


def _add_machine(juju: jubilant.Juju) -> float:
    """Return the seconds from `add-machine` until the machine's agent has started."""
    known = set(juju.status().machines)
    with stopwatch() as seconds:
        juju.cli("add-machine")
        while not any(
            name not in known and machine.juju_status.current == "started"
            for name, machine in juju.status().machines.items()
        ):
            time.sleep(0.02)
        return seconds()


def _boot_container() -> float:
    """Return the seconds that systemd-nspawn takes to boot the same image."""
    group = f"bench-{secrets.token_hex(4)}"
    shell = ["unshare", "--mount", "sh", "-euc"]
    command = [*shell, _MOUNT_CGROUPS + _BOOT, str(image.ensure()), group]
    with stopwatch() as seconds:
        boot = subprocess.Popen(
            ["timeout", str(_BOOT_TIMEOUT), *command],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert boot.stdout
        if not any(b"Reached" in line and b"multi-user.target" in line for line in boot.stdout):
            raise TimeoutError("The container did not boot")
        elapsed = seconds()
    boot.terminate()
    boot.communicate(timeout=_BOOT_TIMEOUT)
    cleanup = [*shell, _MOUNT_CGROUPS + _REMOVE_CGROUP, "sh", group]
    subprocess.run(cleanup, check=True, timeout=_BOOT_TIMEOUT)
    return elapsed


BENCHMARKS = (Benchmark("minijuju", "a hook tool call and a machine start", measure),)
