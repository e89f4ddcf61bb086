"""Record every event of a unit, and run the steps that a test asks for.

Each dispatch logs one line when it starts and one when it ends. The lines go to
`/var/lib/probe/<unit>/events.jsonl`, and to the Juju log after the word `PROBE`. The Juju log
outlives the unit, and orders the events of the whole model.

The plan is a JSON object that maps an event name, or `*` for all events, to a list of steps. It
comes from the option `plan`, and `/var/lib/probe/<unit>/plan.json` overrides it. The actions `do`
and `apart` take their steps as a parameter instead. A step is one of these:

- A list: run this command, and record its output.
- A string: run this bash script, and record its output.
- `{"run": LIST OR STRING, "stdin": TEXT}`: the same, with input.
- `{"sleep": SECONDS}`: wait.
- `{"exit": CODE}`: exit immediately.
- `{"kill": SIGNAL NUMBER}`: send a signal to this process.

An object with `"times": N` and `"tag": NAME` only runs the first N times on each unit.
"""

import json
import os
import pathlib
import subprocess
import sys
import time

UNIT = os.environ["JUJU_UNIT_NAME"]
ROOT = pathlib.Path("/var/lib/probe") / UNIT.replace("/", "-")
EVENT = os.environ["JUJU_DISPATCH_PATH"].partition("/")[2]


def run_command(command, stdin=None):
    """Run a command, and return its exit code and output."""
    argv = command if isinstance(command, list) else ["/bin/bash", "-c", command]
    try:
        done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=120)
    except FileNotFoundError:
        return {"run": command, "code": 127, "out": "", "err": "not found"}
    return {"run": command, "code": done.returncode, "out": done.stdout, "err": done.stderr}


def log_record(record):
    """Append one line to the unit's file and to the Juju log."""
    line = json.dumps(record, sort_keys=True)
    with (ROOT / "events.jsonl").open("a") as stream:
        stream.write(line + "\n")
    subprocess.run(["juju-log", "--log-level", "INFO", "--", "PROBE " + line], capture_output=True)


def observe():
    """Run the hook tools that a charm would typically call for this event."""
    commands = [["is-leader", "--format=json"]]
    relation = os.environ.get("JUJU_RELATION_ID")
    if relation:
        unit = os.environ.get("JUJU_REMOTE_UNIT")
        app = os.environ.get("JUJU_REMOTE_APP")
        commands.append(["relation-list", "--format=json", "-r", relation])
        commands.append(["relation-ids", os.environ["JUJU_RELATION"], "--format=json"])
        if unit:
            commands.append(["relation-get", "--format=json", "-r", relation, "-", unit])
        if app:
            commands.append(["relation-get", "--format=json", "-r", relation, "--app", "-", app])
    if os.environ.get("JUJU_STORAGE_ID"):
        commands.append(["storage-get", "--format=json"])
    return [run_command(command) for command in commands]


def planned_steps():
    """Return the steps for this event."""
    if os.environ.get("JUJU_ACTION_NAME") in ("do", "apart"):
        return json.loads(json.loads(run_command(["action-get", "--format=json"])["out"])["steps"])
    # `config-get` fails once Juju has deleted the unit.
    config = json.loads(run_command(["config-get", "--format=json"])["out"] or "{}")
    steps = json.loads(config.get("plan") or "{}")
    file = ROOT / "plan.json"
    if file.exists():
        steps.update(json.loads(file.read_text()))
    return steps.get(EVENT, []) + steps.get("*", [])


def limit_reached(step):
    """Count a step that has a `times` limit, and return whether the limit was already reached."""
    if "times" not in step:
        return False
    file = ROOT / f"count-{step['tag']}"
    count = int(file.read_text()) if file.exists() else 0
    file.write_text(str(count + 1))
    return count >= step["times"]


def run_steps(calls):
    """Run the planned steps, append their output to `calls`, and return the exit code."""
    for step in planned_steps():
        if not isinstance(step, dict):
            calls.append(run_command(step))
        elif limit_reached(step):
            continue
        elif "run" in step:
            calls.append(run_command(step["run"], step.get("stdin")))
        elif "sleep" in step:
            time.sleep(step["sleep"])
        elif "kill" in step:
            os.kill(os.getpid(), step["kill"])
        elif "exit" in step:
            return step["exit"]
    return 0


def main():
    """Log the start of the event, run its steps, and log its end."""
    ROOT.mkdir(parents=True, exist_ok=True)
    seen = observe()
    head = {
        "phase": "begin",
        "id": f"{time.time():.6f}-{os.getpid()}",
        "at": time.time(),
        "unit": UNIT,
        "event": EVENT,
        "env": dict(os.environ),
        "cwd": os.getcwd(),
        "uid": os.getuid(),
        "charm": (pathlib.Path.cwd() / "version-of-probe").read_text().strip()
        if pathlib.Path("version-of-probe").exists()
        else "",
        "seen": seen,
    }
    log_record(head)
    calls = []
    code = run_steps(calls)
    if os.environ.get("JUJU_ACTION_NAME"):
        run_command(["action-set", "calls=" + json.dumps(calls)])
    tail = {key: head[key] for key in ("id", "unit", "event")}
    log_record({**tail, "phase": "end", "at": time.time(), "calls": calls, "code": code})
    return code


if __name__ == "__main__":
    sys.exit(main())
