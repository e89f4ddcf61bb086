"""The demo: deploy three units of etcd on this machine, and use them step by step.

This starts before .venv has any packages, so it imports only the standard library.
"""

import argparse
import contextlib
import fcntl
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tarfile
import time
from typing import Any

from runner import (
    CLIENT,
    DEMO,
    HOME,
    JUJU,
    LOG,
    ROOT,
    TRANSCRIPT,
    Demo,
    DemoError,
    Units,
    wait_for,
)

PYTHON = str(ROOT / ".venv/bin/python")
TEST_CHARMS = "tests/support/charms"
MODEL = "demo"
UNITS = 3
HEALTHY = f"Healthy with {UNITS} known peers"
SHIM = """\
#!/bin/sh
# The demo's Juju: minijuju, with the demo's own controller and model.
MINIJUJU_HOME={home} JUJU_MODEL={model} exec {minijuju} "$@"
"""
HEALTHY_SECONDS = 600
RESTORE_SECONDS = 600
APP_KEYS = {"/app/colour": "blue", "/app/replicas": "3"}


def up(demo: Demo) -> None:
    """Run all steps of the demo."""
    charm = prepare(demo)
    with demo.doing(f"Deploying etcd with {UNITS} units, and EasyRSA as its CA"):
        machines = ",".join(map(str, range(UNITS)))
        demo.juju("deploy", charm, "etcd", "-n", str(UNITS), "--to", machines, timeout=180)
        demo.juju("integrate", "etcd:certificates", "easyrsa")
    with demo.doing(f"Waiting until every unit reports `{HEALTHY}`"):
        demo.until(is_healthy, HEALTHY_SECONDS, "a healthy cluster")
        demo.show("juju status etcd", as_client=False)
    credentials(demo)
    put_and_get(demo)
    delete_and_undelete(demo)
    snapshot_and_restore(demo)
    print_summary(demo)


def prepare(demo: Demo) -> str:
    """Build what is not cached, start the machines, and return the path of the packed charm.

    etcd compiles during all other steps, at a low priority so that it delays none of them.
    charmcraft needs etcd only at its end, and then waits for the lock on that build.
    """
    build = [sys.executable, "scripts/releases.py", "default"]
    with demo.start("nice", "env", "PYTHONPATH=minijuju/src", *build) as etcd:
        with (
            demo.doing("Installing the tools and building the machine image (first run only)"),
            demo.start("scripts/setup", "demo") as setup,
        ):
            wait_for(setup)  # Not etcd too: its failure must not interrupt apt on this host.
        if HOME.exists():
            with demo.doing("Removing the previous demo"):
                take_down(demo)
        with (
            demo.doing("Starting the machines, and packing the charm if it has changed"),
            demo.start(PYTHON, "scripts/pack.py", "--demo") as pack,
        ):
            start_machines(demo)
            wait_for(etcd, pack)
            return pack.last_line


def start_machines(demo: Demo) -> None:
    """Create the model with a machine for each unit, and deploy EasyRSA on one more."""
    _shim()
    demo.juju("add-model", MODEL, timeout=180)
    demo.juju("add-machine", "-n", str(UNITS))
    folder = DEMO / "charms"
    folder.mkdir(exist_ok=True)
    easyrsa = demo.shell(PYTHON, f"{TEST_CHARMS}/pack.py", f"{TEST_CHARMS}/easyrsa", str(folder))
    demo.juju("deploy", easyrsa.strip(), "easyrsa", timeout=180)


def is_healthy(units: Units) -> bool:
    """Return whether every unit is idle and reports a healthy cluster."""
    return len(units) == UNITS and all(
        unit["workload-status"]["current"] == "active"
        and unit["workload-status"].get("message", "").partition(";")[0] == HEALTHY
        and unit["juju-status"]["current"] == "idle"
        for unit in units.values()
    )


def _shim() -> None:
    JUJU.parent.mkdir(parents=True, exist_ok=True)
    minijuju = ROOT / ".venv/bin/minijuju"
    words = {"home": HOME, "model": MODEL, "minijuju": minijuju}
    JUJU.write_text(SHIM.format(**{key: shlex.quote(str(word)) for key, word in words.items()}))
    JUJU.chmod(0o755)


def credentials(demo: Demo) -> None:
    """Issue a client certificate, and fetch it with the command that the action suggests."""
    with demo.doing("Issuing a client certificate with generate-client-certificates"):
        command = demo.action("etcd/0", "generate-client-certificates")["copy"]["cmd"]
    with demo.doing(f"Copying the credentials to this machine: {command}"):
        shutil.rmtree(CLIENT, ignore_errors=True)
        CLIENT.mkdir()
        CLIENT.chmod(0o700)
        demo.shell("bash", "-c", command, cwd=CLIENT)
        archive = next(CLIENT.glob("*.tar.gz"), None)
        if archive is None:
            raise DemoError(f"`{command}` did not copy an archive")
        subprocess.run(["tar", "xzf", archive.name], cwd=CLIENT, check=True)
        with tarfile.open(archive) as tar:
            names = tar.getnames()
        demo.tell(f"    {archive.name}: {' '.join(sorted(names))}")


def put_and_get(demo: Demo) -> None:
    """Write and read over TLS from this machine."""
    with demo.doing("Writing and reading a key over TLS with these credentials"):
        demo.etcdctl("put", "greeting", "hello")
        value = read(demo)
        demo.tell(f"    etcdctl put greeting hello; etcdctl get greeting: {value!r}")
        if value != "hello":
            raise DemoError(f"the key greeting holds {value!r} and not 'hello'")


def read(demo: Demo, key: str = "greeting") -> str:
    """Return a key's value, read from this machine."""
    return demo.etcdctl("get", "--print-value-only", key).strip()


def delete_and_undelete(demo: Demo) -> None:
    """Delete a prefix, bring it back, and check the result."""
    with demo.doing("Deleting a prefix by mistake, and bringing it back with undelete"):
        for key, value in APP_KEYS.items():
            demo.etcdctl("put", key, value)
        demo.show("etcdctl del --prefix /app/")
        demo.show("juju run etcd/leader undelete prefix=/app/ confirm=true --wait=5m")
        words = demo.show("etcdctl get --prefix /app/").split()
        if words != [word for pair in APP_KEYS.items() for word in pair]:
            raise DemoError("undelete did not bring back the keys under /app/")


def snapshot_and_restore(demo: Demo) -> None:
    """Take a snapshot, change some keys, restore the snapshot, and check the result."""
    leader = next(name for name, unit in demo.units().items() if unit.get("leader"))
    with demo.doing(f"Taking a snapshot on {leader}"):
        taken = demo.action(leader, "snapshot")["snapshot"]
        demo.tell(f"    {taken['path']}: {taken['size']} bytes, revision {taken['revision']}")
    with demo.doing("Changing the key `greeting` and adding the key `later`"):
        demo.etcdctl("put", "greeting", "goodbye")
        demo.etcdctl("put", "later", "written after the snapshot")
        before = members(demo)
        demo.tell(f"    greeting is {read(demo)!r} now, later is {read(demo, 'later')!r}")
    with demo.doing("Restoring the snapshot on all members"):
        demo.action(leader, "restore", f"path={taken['path']}")
        demo.until(
            lambda units: is_healthy(units) and restored(demo, before["cluster"]),
            RESTORE_SECONDS,
            "the restored cluster",
        )
    with demo.doing("Checking the restored keys and the member list"):
        if read(demo) != "hello" or read(demo, "later"):
            raise DemoError(
                f"greeting is {read(demo)!r} and later {read(demo, 'later')!r} after the restore"
            )
        after = members(demo)
        if len(after["names"]) != UNITS:
            raise DemoError(f"the members are {', '.join(after['names'])}")
        demo.tell(f"    greeting is {read(demo)!r} again, and the key later is gone")
        demo.tell(f"    members: {', '.join(after['names'])}")
        print(demo.etcdctl("endpoint", "health", "--cluster", "-w", "table").rstrip(), flush=True)


def restored(demo: Demo, old_cluster: int) -> bool:
    """Return whether the restored cluster is serving, which shows as a new cluster ID."""
    try:
        return members(demo)["cluster"] != old_cluster
    except DemoError:
        return False


def members(demo: Demo) -> dict[str, Any]:
    """Return the cluster ID and the voters' names. A member that never started has the name ""."""
    found = json.loads(demo.etcdctl("member", "list", "-w", "json"))
    voters = [one.get("name", "") for one in found["members"] if not one.get("isLearner")]
    return {"names": sorted(voters), "cluster": found["header"]["cluster_id"]}


def print_summary(demo: Demo) -> None:
    """Print the status, and some commands to try next."""
    demo.step = "showing the status"
    print(f"\n{demo.juju('status').rstrip()}\n")
    juju = JUJU.relative_to(ROOT)
    print(
        f"Finished in {time.monotonic() - demo.begun:.0f} s. The cluster is still running. "
        "Try these commands as root:\n"
    )
    print(f"  {juju} run etcd/leader health")
    print(f"  {juju} add-unit etcd -n 2 && watch {juju} status")
    print("  make demo-down")


def take_down(demo: Demo) -> None:
    """Destroy the model, its machines, its network and its files."""
    _shim()
    if HOME.exists():
        demo.juju("down", timeout=300)
    for folder in (HOME, CLIENT, DEMO / "charms", JUJU.parent):
        shutil.rmtree(folder, ignore_errors=True)


def failed(demo: Demo, reason: str) -> None:
    """Report the failed step, save the logs, and remove the demo unless DEMO_KEEP is set."""
    print(f"\nERROR The demo failed at: {demo.step}\n      {reason}", file=sys.stderr)
    if HOME.exists():
        for name, words in (("status", ["status"]), ("debug-log", ["debug-log", "--limit", "0"])):
            with contextlib.suppress(DemoError, OSError):
                (DEMO / f"{name}.txt").write_text(demo.juju(*words))
        with contextlib.suppress(OSError):
            shutil.copy(HOME / "daemon.log", DEMO)
    logs = f"{LOG}, and debug-log.txt in the same folder" if HOME.exists() else LOG
    if os.environ.get("DEMO_KEEP"):
        print(f"      The model was kept because DEMO_KEEP is set. Log: {logs}", file=sys.stderr)
        return
    try:
        take_down(demo)
    except DemoError as error:
        print(f"      Cleaning up failed too: {error}", file=sys.stderr)
    print(f"      Log: {logs}", file=sys.stderr)


def main() -> int:
    """Run from the command line."""
    parser = argparse.ArgumentParser(description="Start or remove the demo.")
    parser.add_argument("verb", choices=["up", "down"])
    verb = parser.parse_args().verb
    # Jobs have their own process groups, so they stop only if this process lives to stop them.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    (ROOT / "build").mkdir(exist_ok=True)
    with (ROOT / "build" / "demo.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("ERROR Another `make demo` or `make demo-down` is running.", file=sys.stderr)
            return 1
        return bring_down() if verb == "down" else bring_up()


def bring_down() -> int:
    """Run `demo down`, and return the exit code."""
    if not HOME.exists():
        print("The demo is not running.")
        return 0
    try:
        take_down(Demo())
    except DemoError as error:
        print(f"ERROR Cannot remove the demo: {error} (log: {LOG})", file=sys.stderr)
        return 1
    shutil.rmtree(DEMO, ignore_errors=True)
    print("Removed the demo's machines, network and files.")
    return 0


def bring_up() -> int:
    """Run `demo up`, and return the exit code."""
    DEMO.mkdir(parents=True, exist_ok=True)
    LOG.write_text("")
    TRANSCRIPT.write_text("")
    demo = Demo()
    try:
        up(demo)
    except (DemoError, OSError, LookupError, ValueError) as error:
        failed(demo, str(error) if isinstance(error, DemoError) else repr(error))
        return 1
    except KeyboardInterrupt:
        failed(demo, "it was interrupted")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
