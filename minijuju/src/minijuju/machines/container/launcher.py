"""Start the host processes that boot a machine or enter it."""

import pathlib
import subprocess
import sys
import threading
import uuid
from typing import Any

from minijuju.machines import system
lazy from minijuju.machines.container import control_group

_INSIDE_SCRIPT = pathlib.Path(__file__).parents[1] / "inside.py"
_REBOOTED = 133  # The exit code of `systemd-nspawn --keep-unit` when the machine reboots.
_BOOT_LOOP = f"""\
echo $$ > "$4/cgroup.procs" || exit 1
while :; do
    unshare --mount --propagation slave -- "$1" -I -S "$2" launch "$3"
    [ $? = {_REBOOTED} ] || exit 0
done
"""
"""The script that stays on the host for each machine, and starts it again when it reboots."""


def launch(
    directory: pathlib.Path, group: control_group.ControlGroup, console: pathlib.Path
) -> subprocess.Popen[Any]:
    """Boot a machine. The returned process outlives the caller.

    Args:
        directory: the directory that holds the machine's `machine.json`.
        group: the machine's control group.
        console: the file for the machine's console output.
    """
    # Each launch uses a child control group with a new name. A process left over from an earlier
    # launch that was killed does not know this name, so it cannot enter the group.
    keeper = group.path / f"keeper-{uuid.uuid4().hex[:8]}"
    keeper.mkdir(parents=True, exist_ok=True)
    arguments = (sys.executable, str(_INSIDE_SCRIPT), str(directory), str(keeper))
    with console.open("wb") as output:
        process = subprocess.Popen(
            ["sh", "-c", _BOOT_LOOP, "sh", *arguments],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            cwd="/",
            env=system.environment(),
        )
    # No caller waits for the process, so a thread reaps it if it exits before we do.
    threading.Thread(target=process.wait, name="reap-machine", daemon=True).start()
    return process


def inside_command(command: str) -> list[str]:
    """Return the command line for a subcommand of `inside.py`. The caller appends arguments."""
    return [sys.executable, "-I", "-S", str(_INSIDE_SCRIPT), command]
