"""Inject faults into machines, with `minijuju chaos` or, on a real controller, with `lxc`."""

import functools
import json
import subprocess

lazy import jubilant

LXC = {
    "kill": ("stop", "--force"),
    "start": ("start",),
    "pause": ("pause",),
    "resume": ("start",),
    "reboot": ("restart",),
}
"""The `lxc` arguments for each chaos action. LXD cannot cut a network or fill a disk."""


@functools.cache
def on_minijuju() -> bool:
    """Return whether the `juju` on PATH is minijuju."""
    command = ["juju", "version", "--all", "--format", "json"]
    result = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
    return json.loads(result.stdout).get("git-commit") == "minijuju"


def hurt(juju: jubilant.Juju, verb: str, *machines: str) -> None:
    """Kill, start, pause, resume or reboot the machines with these IDs."""
    if on_minijuju():
        juju.cli("chaos", verb, *machines)
        return
    known = juju.status().machines
    instances = [known[machine].instance_id for machine in machines]
    subprocess.run(["lxc", *LXC[verb], *instances], check=True, timeout=120)
