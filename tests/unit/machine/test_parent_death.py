"""A worker that must not outlive the process that needs its result."""

from __future__ import annotations

import os
import subprocess
import sys

CHILD = """
import time
from machine import processes
processes.die_with_parent()
print("ready", flush=True)
time.sleep(30)
print("survived")
"""


def test_child_dies_with_its_parent():
    parent = ["sh", "-c", '"$@" & read line', "sh", sys.executable, "-c", CHILD]
    env = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    with subprocess.Popen(parent, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as shell:
        assert shell.stdout.readline() == b"ready\n"
        assert shell.communicate(b"\n")[0] == b""
