"""A deployed cluster under traffic, with methods that act on it and record what happens."""

import contextlib
import dataclasses
import functools
import itertools
import json
import pathlib
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from typing import TYPE_CHECKING, Any

import jubilant

TESTS = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(TESTS / "integration" / "charm"), str(TESTS / "integration" / "faults")]

import bucket  # noqa: E402 - from the directories above
import cluster_under_test  # noqa: E402
import plain_etcd  # noqa: E402
import shifted_clock  # noqa: E402
import standbys  # noqa: E402
import steps  # noqa: E402

from integration.consistency import records  # noqa: E402
from integration.consistency.traffic import clients, run, wire  # noqa: E402
from support import short_waits  # noqa: E402

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

STATUS_EVERY = 1.5
"""Seconds between two polls of `juju status`."""
READ_MACHINE = r"""
cd /var/lib/etcd 2>/dev/null || cd /
printf '{"running": %s, "stamp": %s, "kept": [' \
  "$(pidof etcd >/dev/null && echo true || echo false)" \
  "$(cat current/stamp.json 2>/dev/null || echo null)"
first=1
for stamp in kept/*/stamp.json; do
  [ -e "$stamp" ] || continue
  [ $first = 1 ] || printf ,
  first=0
  cat "$stamp"
done
printf ']}\n'
"""


@dataclasses.dataclass(frozen=True)
class Place:
    """The location of a current or removed unit.

    Attributes:
        machine: the machine's ID.
        address: the address of its etcd.
    """

    machine: str
    address: str


class Lab:
    """One application in its own model, and the traffic on it.

    Attributes:
        complaints: a message for each expectation of the script that was not met.
        missed_step: whether a fault was injected although no hook had reached its step.
        places: the location of every unit, including removed ones.
        refused: whether the last action failed or timed out.
    """

    def __init__(
        self, juju: jubilant.Juju, charm: pathlib.Path, say: Callable[[str], None]
    ) -> None:
        """Prepare the lab without deploying anything.

        Args:
            juju: the model.
            charm: the charm under test.
            say: called with each progress message.
        """
        self.juju = juju
        self.charm = charm
        self.cluster = cluster_under_test.Cluster(juju)
        self.complaints: list[str] = []
        self.missed_step = False
        self.refused = False
        self.places: dict[str, Place] = {}
        self._say = say
        self._traffic: run.Traffic | None = None
        self._credentials: wire.Credentials | None = None
        self._watching = threading.Event()
        self._watcher: threading.Thread | None = None
        self._last_statuses: dict[str, str] = {}
        self._undo: list[Callable[[], None]] = []
        self._begun = time.monotonic()

    # -- Starting and ending

    def deploy(self, units: int = 3, waits: dict[str, float] | None = None, **config: Any) -> None:
        """Deploy the application, and wait until it is healthy.

        Args:
            units: the number of units.
            waits: shorter waits for the planner; see `short_waits`.
            config: the application's options. Underscores become dashes.
        """
        named = {key.replace("_", "-"): value for key, value in config.items()}
        charm = short_waits.pack(self.charm, **waits) if waits else self.charm
        self.juju.deploy(charm, "etcd", num_units=units, config=named)
        self.cluster.wait_healthy(units, timeout=420)
        self._poll_status()

    def begin(
        self, credentials: wire.Credentials | None = None, peers: Sequence[clients.Peer] = ()
    ) -> None:
        """Start the traffic, by default on the units and with a certificate from the charm."""
        self._credentials = credentials or self._credentials
        self.complaints = []
        self.refused = False
        if self._credentials is None:
            with tempfile.TemporaryDirectory() as folder:
                self.cluster.credentials(pathlib.Path(folder), "proof")
                self._credentials = wire.Credentials.read(pathlib.Path(folder))
        self._traffic = run.Traffic(self._credentials)
        self._last_statuses.clear()
        self._poll_status()
        self._traffic.start(peers or self._peers())
        self._watching.clear()
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    def deploy_for_takeover(self) -> plain_etcd.PlainEtcd:
        """Start three members that no charm manages, and deploy three units to take them over."""
        old = plain_etcd.PlainEtcd.start(self.juju, pathlib.Path(tempfile.mkdtemp()), "bundled", 3)
        old.deploy_charm(self.charm, 3, old.secret(plain_etcd.KUBEADM_FIELDS))
        return old

    def begin_on(self, old: plain_etcd.PlainEtcd) -> None:
        """Start the traffic on an old cluster. Its clients later use the units too."""
        members = [clients.Peer(f"old/cp{key}", f"{at}:2379") for key, at in old.machines.items()]
        self.begin(wire.Credentials.read(old.folder), members)

    def end(self) -> records.History:
        """Undo the remaining faults, stop the traffic, and return the recorded history."""
        self.heal()
        assert self._traffic is not None
        assert self._watcher is not None
        history = self._traffic.stop()
        self._watching.set()
        self._watcher.join(60)
        with contextlib.suppress(jubilant.CLIError, OSError):
            self._poll_status()
        for unit, place in self.places.items():
            self._traffic.record(self._machine(unit, place))
        return self._traffic.history(history.ended)

    # -- Queries

    @property
    def began(self) -> bool:
        """Whether the traffic has started and has not been stopped."""
        return self._watcher is not None and not self._watching.is_set()

    def charm_is_on(self, unit: str) -> bool:
        """Return whether the charm is on a unit's machine yet, so that its hooks can be paused."""
        return steps.installed(self.cluster, unit)

    def place(self, unit: str) -> None:
        """Record the location of a new unit."""
        machine = self.cluster.units()[unit].machine
        self.places.setdefault(unit, Place(machine, self.cluster.address(unit)))

    @property
    def traffic(self) -> run.Traffic:
        """The running traffic."""
        assert self._traffic is not None
        return self._traffic

    def units(self) -> list[str]:
        """Return the names of the units, sorted by number."""
        return sorted(self.cluster.units(), key=lambda name: int(name.split("/")[1]))

    def others(self, *units: str) -> list[str]:
        """Return all units except these."""
        return [unit for unit in self.units() if unit not in units]

    def machines(self, *units: str) -> list[str]:
        """Return the machine IDs of these units, which may have been removed."""
        return [self.places[unit].machine for unit in units]

    def record(self) -> dict[str, Any]:
        """Return the committed generation record from the peer databag, or {}."""
        return json.loads(self._bag().get("generation") or "{}")

    def _bag(self) -> dict[str, str]:
        unit = self.units()[0]
        shown = json.loads(self.juju.cli("show-unit", unit, "--format", "json"))[unit]
        (peers,) = [r for r in shown["relation-info"] if r["endpoint"] == "cluster"]
        return peers.get("application-data", {})

    # -- Faults, actions and waits

    def say(self, text: str) -> None:
        """Print a progress message with the elapsed time."""
        self._say(f"[{time.monotonic() - self._begun:4.0f} s] {text}")

    @contextlib.contextmanager
    def acting(self, name: str, target: str = "", text: str = "") -> Iterator[None]:
        """Record the block in the history as a fault, the end of a fault, or a command."""
        self.say(f"{name} {target} {text}".rstrip())
        at = time.monotonic()
        try:
            yield
        finally:
            if self._traffic is not None:
                fault = records.Fault(at, name, target, time.monotonic(), text)
                self._traffic.record(fault)

    def chaos(self, verb: str, *units: str, undo: str = "", **options: str) -> None:
        """Inject a fault into the units' machines. `heal` later runs the chaos action `undo`."""
        words = [word for key, value in options.items() for word in (f"--{key}", value)]
        with self.acting(verb, ",".join(units), " ".join(words)):
            self.juju.cli("chaos", verb, *self.machines(*units), *words)
        if undo:
            on = self.machines(*units)
            self._undo.append(lambda: self.juju.cli("chaos", undo, *on))

    def after(self, undo: Callable[[], object]) -> None:
        """Register a function for `heal` to call."""
        self._undo.append(lambda: undo() and None)

    def heal(self) -> None:
        """Undo all faults in reverse order."""
        while self._undo:
            undo = self._undo.pop()
            try:
                undo()
            except (jubilant.CLIError, AssertionError, OSError) as error:
                self.say(f"could not undo a fault: {error}")

    def come_back(self) -> None:
        """Undo all faults, and start the grace period for the machines of removed units."""
        self.traffic.record(records.Announcement(time.monotonic(), records.BACK))
        self.heal()

    def hold(self, unit: str, boundary: str) -> None:
        """Pause the next hook of a unit that reaches this step boundary."""
        with self.acting("hold", unit, boundary):
            steps.order(self.cluster, unit, [f"hold {boundary}"])
        self.after(lambda: steps.release(self.cluster, unit))

    def kill_hooks(self, unit: str, orders: Sequence[str]) -> None:
        """Kill a unit's hook once at each boundary. An order looks like `kill after Join`."""
        with self.acting("kill hooks", unit, ", ".join(orders)):
            steps.order(self.cluster, unit, orders)

    def await_held(self, unit: str, boundary: str, timeout: float = 120) -> bool:
        """Return whether a hook of the unit reaches the boundary within `timeout` seconds."""
        return self.within(timeout, lambda: steps.is_held(self.cluster, unit, boundary), 0.5)

    def release_later(self, unit: str) -> None:
        """Release a unit's paused hook in the background, because its machine may not respond."""

        def tell() -> None:
            with contextlib.suppress(AssertionError, jubilant.CLIError):
                steps.release(self.cluster, unit)

        threading.Thread(target=tell, daemon=True).start()

    def release(self, unit: str) -> None:
        """Release a unit's paused hook."""
        with self.acting("release", unit):
            steps.release(self.cluster, unit)

    def run(self, action: str, where: str = "", *, lost: bool = False, **params: Any) -> Any:
        """Run an action and return its results. If it fails, record that and return None.

        Args:
            action: the action's name.
            where: the unit. The default is the leader.
            lost: whether to record that writes after the revision in the results will be lost.
            params: the action's parameters. Underscores become dashes.
        """
        unit = where or self.cluster.leader()
        named = {key.replace("_", "-"): value for key, value in params.items()}
        with self.acting(action, unit, " ".join(f"{k}={v}" for k, v in named.items())):
            at = time.monotonic()
            self.refused = False
            try:
                results = self.juju.run(unit, action, named, wait=240).results
            except (jubilant.TaskError, TimeoutError, ValueError) as error:
                task = getattr(error, "task", None)
                text = task.message if task else str(error)
                self.traffic.record(records.Announcement(at, action, unit, failed=True, text=text))
                self.say(f"refused: {text}")
                self.refused = True
                return None
        if lost:
            self._announce(at, action, unit, results)
        return results

    def _announce(self, at: float, action: str, unit: str, results: dict[str, Any]) -> None:
        text = json.dumps(results)
        if action == "recover":
            disk = results["disks"][unit.replace("/", "-")]  # `recover` runs on the chosen unit.
            revision = int(disk.split(",")[0].removeprefix("revision "))
        else:
            revision = int(results.get("revision", 0))
        number = int(results.get("generation", 0) or 0)
        base = int(results["backup-id"].split("-")[2][1:]) if action == "promote" else 0
        self.announce(action, unit, revision, text, at, number, base)

    def announce(
        self,
        action: str,
        unit: str,
        revision: int,
        text: str,
        at: float = 0,
        number: int = 0,
        base: int = 0,
    ) -> None:
        """Record that a new generation will start at this revision, and lose later writes."""
        said = records.Announcement(
            at or time.monotonic(),
            action,
            unit,
            generation=number,
            revision=revision,
            lost=revision,
            text=text,
            base=base,
        )
        self.traffic.record(said)

    def recover(self, unit: str) -> bool:
        """Preview and confirm `recover` from this unit, and return whether both succeeded."""
        if self.run("recover", unit) is None:
            return False
        return self.run("recover", unit, lost=True, unit=unit, confirm=True) is not None

    def restore(self, timeout: float = 240, **source: str) -> bool:
        """Run `restore`, and wait until a newer generation is confirmed."""
        before = self.record()["number"]
        if self.run("restore", lost=True, **source) is None:
            return False
        return self.expect(
            f"the restore is neither confirmed nor rolled back after {timeout:g} s",
            lambda: self.record()["number"] > before and self.record()["confirmed"],
            timeout,
        )

    def remove_by_force(self, *units: str) -> None:
        """Remove units at once, whatever the state of their machines."""
        with self.acting("remove-unit --force", ",".join(units)):
            self.cluster.remove_dead(*units)

    def healthy(self, count: int, timeout: float) -> bool:
        """Return whether `count` units become healthy within `timeout` seconds."""
        self.say(f"waiting until {count} units are healthy")
        try:
            self.cluster.wait_healthy(count, timeout)
        except TimeoutError, AssertionError, jubilant.CLIError, jubilant.WaitError:
            return False
        return True

    def settle(self, count: int, timeout: float = 240) -> bool:
        """Wait until `count` units are healthy, and record a complaint if they are not."""
        if not self.healthy(count, timeout):
            shown = {name: u.workload_status.message for name, u in self.cluster.units().items()}
            self.complain(f"{count} units are not healthy within {timeout:g} s: {shown}")
            return False
        return True

    def expect(self, words: str, check: Callable[[], Any], timeout: float) -> bool:
        """Wait until `check()` is true, and record `words` as a complaint on a timeout."""
        if self.within(timeout, check):
            return True
        self.complain(words)
        return False

    def complain(self, words: str) -> None:
        """Record that an expectation was not met."""
        self.say(f"FINDING {words}")
        self.complaints.append(words)

    def within(self, timeout: float, check: Callable[[], Any], every: float = 1.0) -> bool:
        """Return whether `check()` becomes true within `timeout` seconds."""
        until = time.monotonic() + timeout
        while True:
            with contextlib.suppress(jubilant.CLIError, AssertionError, KeyError, ValueError):
                if check():
                    return True
            if time.monotonic() > until:
                return False
            time.sleep(every)

    def pass_time(self, seconds: float) -> None:
        """Let the traffic run for a while."""
        self.say(f"{seconds:g} s of traffic")
        time.sleep(seconds)

    def clusters_seen(self, since: float = 0.0) -> set[int]:
        """Return the IDs of the clusters that responded after the monotonic time `since`."""
        return {
            record.header.cluster_id
            for record in list(self.traffic.records)
            if isinstance(record, records.Operation) and record.header and record.invoked >= since
        }

    def write_gap(self, since: float) -> float:
        """Return the most seconds without an acknowledged write after the time `since`."""
        times = [
            record.answered or 0.0
            for record in list(self.traffic.records)
            if run.is_written(record)
        ]
        times = [since, *sorted(at for at in times if at > since), time.monotonic()]
        return max(b - a for a, b in itertools.pairwise(times))

    # -- Observing the units

    def _watch(self) -> None:
        while not self._watching.wait(STATUS_EVERY):
            with contextlib.suppress(jubilant.CLIError, OSError, KeyError):
                self._poll_status()

    def _poll_status(self) -> None:
        at = time.monotonic()
        units = self.cluster.units()
        for name, unit in units.items():
            if unit.public_address:
                self.places[name] = Place(unit.machine, unit.public_address)
            shown = f"{unit.workload_status.current}: {unit.workload_status.message}"
            if self._traffic is None or self._last_statuses.get(name) == shown:
                continue
            self._last_statuses[name] = shown
            words = unit.workload_status
            self._traffic.record(records.Status(at, name, words.current, words.message))
        if self._traffic is not None:
            up = [n for n, u in units.items() if u.workload_status.current == "active"]
            self._traffic.follow(self._peer(name) for name in up if name in self.places)

    def _peers(self) -> list[clients.Peer]:
        return [self._peer(unit) for unit in self.units()]

    def _peer(self, unit: str) -> clients.Peer:
        return clients.Peer(unit, f"{self.places[unit].address}:2379")

    def _machine(self, unit: str, place: Place) -> records.Machine:
        living = self.cluster.units()
        removed = unit not in living
        try:
            script = f"sudo sh -c {shlex.quote(READ_MACHINE)}"
            facts = json.loads(self.juju.ssh(place.machine, script))
        except jubilant.CLIError, ValueError, OSError:
            return records.Machine(unit, removed=removed, reachable=False)
        stamp = facts["stamp"] or {}
        known = self.record() if not removed and living else {}
        return records.Machine(
            unit,
            removed=removed,
            etcd_running=facts["running"],
            number=known.get("number", 0),
            token=known.get("token", ""),
            confirmed=known.get("confirmed", False),
            data_token=stamp.get("token", ""),
            data_generation=stamp.get("generation", 0),
            cluster_id=self._answers(unit),
            kept=tuple(records.Kept(each["token"], each["generation"]) for each in facts["kept"]),
        )

    def _answers(self, unit: str) -> int:
        """Return the cluster ID from the unit's last probe, or 0 if that got no response."""
        probes = [
            r for r in self.traffic.records if isinstance(r, records.Probe) and r.unit == unit
        ]
        return probes[-1].cluster_id if probes else 0

    # -- Optional setup

    def serve_backups(self) -> str:
        """Serve a bucket from a new machine, and return its address. Call this before `deploy`."""
        return bucket.serve(self.juju)[1]

    def use_backups(self, address: str) -> None:
        """Send the application's backups to the bucket at this address."""
        bucket.use(self.juju, address)

        def takes() -> bool:
            return "vault" in str(self.cluster.keeper_remote(self.units()[0]))

        cluster_under_test.eventually(takes)

    def deploy_standby(self, address: str) -> cluster_under_test.Cluster:
        """Deploy a standby on the bucket at this address. Assign it to `cluster` to act on it."""
        self.say("deploying the standby")
        return standbys.deploy(self.cluster, self.charm, address)

    def share_machine(self, *units: str) -> None:
        """Put a small charm on the units' machines, so that the machines outlive etcd's units."""
        self.juju.deploy(companion(), "beside", num_units=len(units), to=self.machines(*units))
        self.juju.wait(lambda s: jubilant.all_agents_idle(s, "beside"), timeout=300)

    def shift_clock(self, unit: str) -> None:
        """Set the clock of a unit's hooks and keeper an hour ahead, if there is a C compiler."""
        with tempfile.TemporaryDirectory() as folder:
            if not shifted_clock.prepare(self.cluster, unit, pathlib.Path(folder)):
                self.say("cannot shift the clock without a C compiler")
                return
        with self.acting("clock off by an hour", unit):
            shifted_clock.shift(self.cluster, unit, 1 / 24)
        self.after(lambda: shifted_clock.reset_clock(self.cluster, unit))

    def learn(self) -> None:
        """Record the units' locations before the traffic starts."""
        self._poll_status()


@functools.cache
def companion() -> pathlib.Path:
    """Pack a small charm that can share a machine with etcd, and return its path."""
    charms = TESTS / "support" / "charms"
    target = pathlib.Path(tempfile.mkdtemp()) / "easyrsa.charm"
    argv = [sys.executable, str(charms / "pack.py"), str(charms / "easyrsa"), str(target)]
    subprocess.run(argv, check=True, timeout=60, capture_output=True)
    return target
