"""Inspect and control a deployed etcd application through Juju and etcdctl."""

import contextlib
import dataclasses
import json
import pathlib
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

import jubilant
import load as load_

from minijuju.testing import hurting
from minijuju.testing.fixtures import PATIENCE

TLS = "/etc/etcd/tls/client"
ETCDCTL = (
    "etcdctl --dial-timeout=3s --command-timeout=8s "
    f"--cacert={TLS}/ca.pem --cert={TLS}/cert.pem --key={TLS}/key.pem"
)


class CommandError(AssertionError):
    """A command failed on a unit."""


@dataclasses.dataclass
class Cluster:
    """The application `app` in a model."""

    juju: jubilant.Juju
    app: str = "etcd"

    def units(self) -> dict[str, Any]:
        """Return the status of each unit, by name."""
        status = self.juju.status()
        return dict(status.apps[self.app].units) if self.app in status.apps else {}

    def leader(self) -> str:
        """Return the Juju leader unit."""
        return next(name for name, unit in self.units().items() if unit.leader)

    def run(self, action: str, unit: str = "", wait: float = 120, **params: Any) -> Any:
        """Run an action that must succeed. Underscores in parameter names become dashes."""
        named = {key.replace("_", "-"): value for key, value in params.items()}
        return self.juju.run(unit or self.leader(), action, named, wait=wait)

    def refusal(self, action: str, unit: str = "", **params: Any) -> str:
        """Run an action that must fail, and return its error message."""
        named = {key.replace("_", "-"): value for key, value in params.items()}
        try:
            task = self.juju.run(unit or self.leader(), action, named, wait=120)
        except (jubilant.TaskError, ValueError) as error:
            task = getattr(error, "task", None)
            return task.message if task else str(error)
        raise AssertionError(f"{action} was not refused: {task.results}")

    def wait_healthy(self, count: int, timeout: float = 300) -> Cluster:
        """Wait until `count` units report healthy and etcd confirms it. Return this cluster.

        The status alone is not enough, because it is only as recent as the unit's last hook.
        """
        message = f"Healthy with {count} known peers"
        until = time.monotonic() + PATIENCE * timeout

        def healthy(status: jubilant.Status) -> bool:
            units = status.apps[self.app].units.values()
            return len(units) == count and all(
                unit.workload_status.current == "active"
                and unit.workload_status.message.partition(";")[0] == message
                and unit.juju_status.current == "idle"
                for unit in units
            )

        while True:
            self.juju.wait(healthy, timeout=timeout, successes=2)
            try:
                self.agree(count)
            except AssertionError:
                if time.monotonic() > until:
                    raise
                time.sleep(1)
            else:
                return self

    def agree(self, count: int) -> None:
        """Assert that all units see one cluster, with exactly the units as voters and no alarm."""
        seen = [self.members(unit) for unit in self.units()]
        own = {self.status(unit)["header"]["member_id"] for unit in self.units()}
        assert len({found["header"]["cluster_id"] for found in seen}) == 1, seen
        for found in seen:
            assert len(found["members"]) == count, found
            assert {member["ID"] for member in found["members"]} == own, (found, own)
            assert not any(member.get("isLearner") for member in found["members"]), found
        assert not self.etcdctl(self.leader(), "alarm list").strip()

    def check(
        self, count: int, load: load_.Load, timeout: float = 300, least: int | None = None
    ) -> None:
        """Stop a load, and assert that the cluster is healthy and has lost no write.

        Args:
            count: the expected number of units, all of them voters.
            load: the load whose writes to check.
            timeout: seconds to wait until the units are healthy.
            least: if data loss was announced, the revision up to which all writes must survive.
        """
        load.stop()
        self.wait_healthy(count, timeout)
        lost = 0
        if least is None:
            assert load.missing(self.endpoints()) == []
        else:
            kept = load.survived(least, self.endpoints())
            assert kept, f"the surviving data has gaps, or ends before revision {least}"
            lost = load.lost(kept)
        assert len(self.hashes()) == 1
        output = f"{len(load.writes)} writes, {load.unanswered} without a response"
        print(f"{output}, longest gap {load.longest_gap():.2f} s, lost {lost}")

    @contextlib.contextmanager
    def writing(self, directory: pathlib.Path, **options: float) -> Iterator[load_.Load]:
        """Run a write load during the block. Its client certificate is stored in `directory`."""
        folder = self.credentials(directory)
        with load_.running([self.address(unit) for unit in self.units()], folder, **options) as it:
            eventually(lambda: len(it.writes) > 100)  # Make sure that there is data to lose.
            yield it

    @contextlib.contextmanager
    def restarting(self) -> Iterator[None]:
        """After the block, wait until every member has restarted and the cluster is healthy."""

        def starts() -> set[str]:
            return set(self.everywhere("systemctl show etcd --property=InvocationID").values())

        before = starts()
        yield
        eventually(lambda: not before & starts(), 300, 5)
        self.wait_healthy(len(before))

    @contextlib.contextmanager
    def cutting_off(self) -> Iterator[None]:
        """After the block, wait until no connection is left of a client that it took access from.

        A member does not restart if all suspect connections close first, as the keepers' can.
        """

        def suspects() -> set[tuple[str, str]]:
            command = "cat /run/etcd-charm/suspect-connections.json 2>/dev/null || true"
            return set(self.everywhere(command).items())

        def is_over() -> bool:
            with contextlib.suppress(jubilant.TaskError):  # A member is restarting.
                return "may still read" not in self.run("health").results.get("advisories", "")
            return False

        before = suspects()
        yield
        eventually(lambda: not before & suspects(), 100, 2)
        eventually(is_over, 300, 5)
        self.wait_healthy(len(before))

    def revoke(self, common_name: str) -> None:
        """Revoke a client's certificates, and wait until its connections have ended."""
        with self.cutting_off():
            self.run("revoke-client-certificate", common_name=common_name)

    def etcdctl(self, unit: str, command: str, *, endpoints: str = "", ok: bool = True) -> str:
        """Run etcdctl on a unit with the charm's client certificate, and return its output."""
        where = endpoints or "https://127.0.0.1:2379"
        return self.shell(unit, f"{ETCDCTL} --endpoints={where} {command}", ok=ok)

    def shell(self, unit: str, command: str, *, ok: bool = True) -> str:
        """Run a command as root on a unit, and return its output. With `ok`, it must succeed."""
        try:
            return self.juju.ssh(unit, f"sudo sh -c {shlex.quote(command)}")
        except jubilant.CLIError as error:
            if ok:
                raise CommandError(f"{command}: {error.stdout}{error.stderr}") from error
            return f"{error.stdout}{error.stderr}"

    def keeper_remote(self, unit: str) -> dict[str, Any]:
        """Return the settings of the remote that a unit's keeper uses, or {} if it has none."""
        stored = self.shell(unit, "cat /etc/etcd/keeper-secrets.json 2>/dev/null || echo {}")
        return json.loads(stored).get("remote") or {}

    def everywhere(self, command: str) -> dict[str, str]:
        """Run a command as root on each unit in turn, and return the output by unit."""
        return {unit: self.shell(unit, command).strip() for unit in self.units()}

    def exec_all(self, command: str) -> None:
        """Run a command as root on all units at the same time."""
        self.juju.cli("exec", "--application", self.app, "--", command)

    def serves(self, unit: str) -> bool:
        """Return whether the unit's etcd is healthy, which requires quorum."""
        return "is healthy" in self.etcdctl(unit, "endpoint health 2>&1", ok=False)

    def members(self, unit: str) -> dict[str, Any]:
        """Return the parsed output of `etcdctl member list`."""
        return json.loads(self.etcdctl(unit, "member list -w json"))

    def status(self, unit: str) -> dict[str, Any]:
        """Return the parsed output of `etcdctl endpoint status` for the unit's own etcd."""
        (found,) = json.loads(self.etcdctl(unit, "endpoint status -w json"))
        return found["Status"]

    def raft_leader(self) -> str:
        """Return the unit whose etcd is the raft leader."""
        return eventually(self._raft_leader)

    def _raft_leader(self) -> str:
        for unit in self.units():
            output = self.etcdctl(unit, "endpoint status -w json 2>/dev/null", ok=False)
            for found in json.loads(output) if output.startswith("[") else []:
                if found["Status"].get("leader") == found["Status"]["header"]["member_id"]:
                    return unit
        return ""

    def statuses(self, unit: str = "") -> list[dict[str, Any]]:
        """Return the parsed output of `etcdctl endpoint status --cluster`."""
        return json.loads(self.etcdctl(unit or self.leader(), "endpoint status --cluster -w json"))

    def hashes(self) -> set[int]:
        """Return the distinct HashKV values of the members at one revision."""
        revisions = {each["Status"]["header"]["revision"] for each in self.statuses()}

        def hash_at(revision: int) -> list[dict[str, Any]]:
            command = f"endpoint hashkv --cluster --rev={revision} -w json"
            return [each["HashKV"] for each in json.loads(self.etcdctl(self.leader(), command))]

        # Prefer the latest revision, because etcd 3.4 cannot hash a compacted one.
        found = hash_at(0)
        if len(revisions | {each["header"]["revision"] for each in found}) > 1:
            found = hash_at(min(revisions))  # A client is still writing.
        return {each["hash"] for each in found}

    def put(self, key: str, value: str) -> None:
        """Write a key."""
        self.etcdctl(self.leader(), f"put {shlex.quote(key)} {shlex.quote(value)}")

    def get(self, key: str, unit: str = "") -> str:
        """Return a key's value from a linearizable read, or "" if the key does not exist."""
        found = self.etcdctl(unit or self.leader(), f"get --print-value-only {shlex.quote(key)}")
        return found.rstrip("\n")

    def credentials(
        self, directory: pathlib.Path, common_name: str = "client", **params: object
    ) -> pathlib.Path:
        """Issue a client certificate, and copy it to `directory` as the action suggests."""
        task = self.run("generate-client-certificates", common_name=common_name, **params)
        archive = self.download(task.results, directory)
        subprocess.run(["tar", "xzf", archive.name], cwd=directory, check=True)
        return directory

    def download(self, results: dict[str, Any], directory: pathlib.Path) -> pathlib.Path:
        """Copy the file that an action's `copy.cmd` names to `directory`, and return its path."""
        words = shlex.split(results["copy"]["cmd"])
        assert words[:2] == ["juju", "scp"], words
        # Name the file. With the Juju snap, jubilant would call a copy in a folder `_temp`.
        target = directory / pathlib.Path(words[2].partition(":")[2]).name
        self.juju.scp(words[2], target)
        return target

    def address(self, unit: str) -> str:
        """Return a unit's address."""
        return self.units()[unit].public_address

    def endpoints(self, *units: str) -> list[str]:
        """Return the client URLs of these units, or of all units."""
        known = self.units()
        return [f"https://{known[unit].public_address}:2379" for unit in units or known]

    def kill(self, *units: str) -> None:
        """Cut the power of the units' machines."""
        self._chaos("kill", *units)

    def start(self, *units: str) -> None:
        """Boot the units' machines again."""
        self._chaos("start", *units)

    def _chaos(self, verb: str, *units: str) -> None:
        known = self.units()
        hurting.hurt(self.juju, verb, *(known[unit].machine for unit in units))

    def remove_dead(self, *units: str) -> None:
        """Force the removal of units whose machines are dead, and wait until they are gone."""
        self.juju.cli("remove-unit", "--force", "--no-wait", "--no-prompt", *units)
        eventually(lambda: not set(units) & set(self.units()), timeout=240)

    def lose_all_but(self, *survivors: str) -> list[str]:
        """Kill and remove all units except `survivors`, and return their names."""
        dead = [unit for unit in self.units() if unit not in survivors]
        self.kill(*dead)
        self.remove_dead(*dead)
        return dead

    def lose_every_machine(self) -> None:
        """Kill and remove all units, and add the same number of units with empty disks."""
        dead = self.units()
        self.kill(*dead)
        self.juju.cli("remove-unit", "--force", "--no-wait", "--no-prompt", *dead)
        self.juju.add_unit(self.app, num_units=len(dead))
        eventually(lambda: not set(dead) & set(self.units()), timeout=300)

    def says(self, unit: str, words: str, timeout: float = 240) -> str:
        """Wait until a unit's status message contains `words`, and return the message."""
        found = ""

        def said() -> bool:
            nonlocal found
            found = self.units()[unit].workload_status.message
            return words in found

        try:
            eventually(said, timeout)
        except AssertionError as error:
            raise AssertionError(f"{unit} says {found!r}, not {words!r}") from error
        return found

    def await_rotation(self, domain: str, timeout: float = 600) -> None:
        """Wait until a CA rotation has finished, so that `rotate-ca` can start another."""

        def over() -> bool:
            # Check the status first: an action delays the leader's hooks, and so the rotation.
            if f"rotating the {domain} CA" in self.units()[self.leader()].workload_status.message:
                return False
            try:
                return "run" in self.run("rotate-ca", domain=domain).results
            except jubilant.TaskError as error:
                assert "replaced already" in error.task.message, error.task.message
                return False

        eventually(over, timeout, every=5)

    def recover(self) -> int:
        """Preview and then confirm `recover`. Return the revision that it promised to keep."""
        output = self.run("recover").results
        _, _, leader, action, *named, confirm = shlex.split(output["run"])
        assert (action, confirm) == ("recover", "confirm=true")
        params = dict(each.split("=") for each in named)
        done = self.juju.run(leader, "recover", {**params, "confirm": True}, wait=120).results
        unit = done["message"].removeprefix("The recovery from ").split()[0]
        return int(output["disks"][unit.replace("/", "-")].split(",")[0].removeprefix("revision "))

    def failed_hooks(self) -> list[str]:
        """Return the lines of Juju's log that report a failed hook of this application."""
        lines = self.juju.debug_log().splitlines()
        name = f"unit-{self.app}-"
        return [line for line in lines if name in line and 'hook "' in line and "failed" in line]


def eventually(check: Callable[[], Any], timeout: float = 120, every: float = 1.0) -> Any:
    """Poll `check` and return its first true result. `timeout` is in seconds on a fast machine.

    A command that fails is tried again, because the member may be restarting.
    """
    until = time.monotonic() + PATIENCE * timeout
    while True:
        try:
            if found := check():
                return found
        except CommandError:
            if time.monotonic() > until:
                raise
        if time.monotonic() > until:
            raise AssertionError(f"not within {PATIENCE} times {timeout} s: {check}")
        time.sleep(every)


@contextlib.contextmanager
def chaos(juju: jubilant.Juju, verb: str, *machines: str, undo: str = "") -> Iterator[None]:
    """Inject a fault during the block, then run the chaos action `undo` (minijuju only)."""
    juju.cli("chaos", verb, *machines)
    try:
        yield
    finally:
        if undo:
            juju.cli("chaos", undo, *machines)


def run_on_host(*argv: str, timeout: float = 30) -> subprocess.CompletedProcess[str]:
    """Run a command on the host, like a client outside the model."""
    return subprocess.run(argv, capture_output=True, text=True, timeout=timeout, check=False)
