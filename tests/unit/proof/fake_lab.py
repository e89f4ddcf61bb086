"""An in-memory replacement for `lab.Lab`, on which cases and pairs run without machines."""

from __future__ import annotations

import contextlib
import json
import types
from typing import Any

from integration.consistency import consumer


class Juju:
    """A model in which units are added and removed immediately."""

    def __init__(self) -> None:
        self.count = 0
        self.units: list[str] = []
        self.apps: set[str] = set()
        self.commands: list[tuple[str, ...]] = []

    def deploy(self, charm: object, app: str, num_units: int = 1, **_: Any) -> None:
        self.apps.add(app)
        if app == "etcd":
            self.add_unit(app, num_units=num_units)

    def status(self) -> Any:
        return types.SimpleNamespace(apps=self.apps)

    def integrate(self, *endpoints: str) -> None:
        assert {endpoint.partition(":")[0] for endpoint in endpoints} <= self.apps

    def add_unit(self, _app: str, num_units: int = 1) -> None:
        for _ in range(num_units):
            self.units.append(f"etcd/{self.count}")
            self.count += 1

    def remove_unit(self, *units: str) -> None:
        for unit in units:
            self.units.remove(unit)

    def config(self, _app: str, values: dict[str, Any]) -> None:
        assert values

    def model_config(self, values: dict[str, Any]) -> None:
        assert values

    def cli(self, *words: str) -> str:
        self.commands.append(words)
        if words[0] == "remove-unit":
            self.remove_unit(*(word for word in words if word.startswith("etcd/")))
        if words[0] != "run":
            return ""
        summary = "read from backup b1" if words[2] == "diff-backup" else "done"
        return json.dumps({words[1]: {"status": "completed", "results": {"summary": summary}}})


class Cluster:
    """A cluster whose units are always healthy voters."""

    def __init__(self, juju: Juju) -> None:
        self.juju = juju
        self.commands: list[str] = []
        self.written = 0
        self.message = "Healthy"
        self.signer = "first CA"
        self.boot_id = "first boot"

    def units(self) -> dict[str, Any]:
        status = types.SimpleNamespace(
            workload_status=types.SimpleNamespace(current="active", message=self.message),
            juju_status=types.SimpleNamespace(current="idle"),
        )
        return dict.fromkeys(self.juju.units, status)

    def leader(self) -> str:
        return self.juju.units[0]

    def run(self, action: str) -> Any:
        assert action == "take-over"
        return types.SimpleNamespace(results={"ready": "true"})

    def await_rotation(self, domain: str) -> None:
        self.signer = f"new {domain} CA"

    def raft_leader(self) -> str:
        return self.juju.units[-1]

    def says(self, unit: str, words: str, timeout: float = 240) -> str:
        assert unit in self.juju.units
        return words

    def serves(self, unit: str) -> bool:
        return unit in self.juju.units

    def shell(self, unit: str, command: str, *, ok: bool = True) -> str:
        if unit == f"{consumer.NAME}/0" and consumer.NAME in self.juju.apps:
            self.written += 100
            return json.dumps({"written": self.written, "refused": 0})
        assert unit in self.juju.units, unit
        self.commands.append(command)
        if command.endswith("-w json"):
            return json.dumps({"header": {"revision": 7}, "kvs": [{}]})
        if command.startswith("cat /var/lib/etcd-keeper/"):
            return json.dumps({"stored": 100, "newest": "now-g2-r7", "newest_revision": 7})
        if command == "cat /etc/etcd/keeper.json":
            return json.dumps({"auth_recorded": True})
        if "authorityKeyIdentifier" in command:
            return self.signer
        if command.endswith("/boot_id"):
            return self.boot_id
        return command.partition(" && echo ")[2]

    def everywhere(self, command: str) -> dict[str, str]:
        return {unit: self.shell(unit, command) for unit in self.juju.units}

    def members(self, unit: str) -> dict[str, Any]:
        assert unit in self.juju.units
        names = [name.replace("/", "-") for name in self.juju.units]
        return {"members": [{"ID": hash(name), "name": name} for name in names]}

    def lose_every_machine(self) -> None:
        lost = list(self.juju.units)
        self.juju.add_unit("etcd", num_units=len(lost))
        self.juju.remove_unit(*lost)


class Lab:
    """Has the methods of `lab.Lab`, and asserts that they get only units that exist."""

    def __init__(self) -> None:
        self.juju = Juju()
        self.cluster = Cluster(self.juju)
        self.charm = "etcd.charm"
        self.complaints: list[str] = []
        self.messages: list[str] = []
        self.settled: list[int] = []
        self.began = False
        self.missed_step = False
        self.refused = False
        self.number = 1
        self.traffic = types.SimpleNamespace(records=[])
        self.undo: list[Any] = []

    def deploy(self, units: int = 3, **_: Any) -> None:
        self.juju.deploy(self.charm, "etcd", num_units=units)

    def deploy_for_takeover(self) -> Any:
        self.deploy()
        return types.SimpleNamespace(state=lambda: {"members": ["cp0"]})

    def begin_on(self, old: Any) -> None:
        self.begin()

    def kill_hooks(self, unit: str, orders: list[str]) -> None:
        assert unit in self.juju.units
        assert all(order.startswith(("kill before ", "kill after ")) for order in orders)

    def begin(self) -> None:
        assert len(self.units()) > 0
        self.began = True

    def units(self) -> list[str]:
        return sorted(self.juju.units, key=lambda name: int(name.split("/")[1]))

    def others(self, *units: str) -> list[str]:
        return [unit for unit in self.units() if unit not in units]

    def machines(self, *units: str) -> list[str]:
        return [unit.split("/")[1] for unit in units]

    def record(self) -> dict[str, Any]:
        self.number += 2
        record = {"number": self.number, "confirmed": True, "token": f"token-{self.number}"}
        return record | {"takeover": bool(self.undo)}  # It waits for a machine that is off.

    def say(self, text: str) -> None:
        self.messages.append(text)

    @contextlib.contextmanager
    def acting(self, name: str, target: str = "", text: str = ""):
        self.say(f"{name} {target} {text}")
        yield

    def chaos(self, verb: str, *units: str, undo: str = "", **options: str) -> None:
        assert units
        self.say(f"{verb} {units} {options}")
        if undo:
            self.undo.append(lambda: self.say(f"{undo} {units}"))

    def after(self, undo: Any) -> None:
        self.undo.append(undo)

    def heal(self) -> None:
        while self.undo:
            self.undo.pop()()

    def come_back(self) -> None:
        self.heal()

    def hold(self, unit: str, boundary: str) -> None:
        assert unit in self.juju.units
        assert boundary.split()[0] in ("before", "after")
        self.say(f"hold {unit} {boundary}")

    def await_held(self, unit: str, boundary: str, timeout: float = 120) -> bool:
        return f"hold {unit} {boundary}" in self.messages

    def release(self, unit: str) -> None:
        assert unit in self.juju.units

    def release_later(self, unit: str) -> None:
        self.say(f"release {unit}")  # Do not check the unit, because it may have been removed.

    def run(self, action: str, where: str = "", *, lost: bool = False, **params: Any) -> Any:
        assert not where or where in self.juju.units
        self.say(f"run {action} {params}")
        if params.get("reboot"):  # The round ends once the faults have.
            self.after(lambda: setattr(self.cluster, "boot_id", "second boot"))
        if params.get("domain") == "client":
            self.cluster.message = "Healthy; run `juju run etcd/leader finish-rotation`"
        snapshot = {"path": "/a/snapshot.db"}
        return {"snapshot": snapshot, "backup": {"id": "b1", "revision": "7"}}

    def announce(self, action: str, unit: str, revision: int, text: str, base: int = 0) -> None:
        assert revision > base

    def recover(self, unit: str) -> bool:
        return unit in self.juju.units

    def restore(self, timeout: float = 240, **source: str) -> bool:
        return bool(source)

    def remove_by_force(self, *units: str) -> None:
        self.juju.remove_unit(*units)

    def healthy(self, count: int, timeout: float) -> bool:
        return count == len(self.units())

    def settle(self, count: int, timeout: float = 240) -> bool:
        assert count == len(self.units()), (count, self.units())
        self.settled.append(count)
        return True

    def expect(self, words: str, check: Any, timeout: float) -> bool:
        if not self.within(timeout, check):
            self.complain(words)
            return False
        return True

    def complain(self, words: str) -> None:
        self.complaints.append(words)

    def within(self, timeout: float, check: Any, every: float = 1.0) -> bool:
        return bool(check())

    def pass_time(self, seconds: float) -> None:
        assert seconds > 0

    def write_gap(self, since: float) -> float:
        return 0.0

    def serve_backups(self) -> str:
        return "198.18.0.99"

    def use_backups(self, address: str) -> None:
        assert self.units(), address

    def deploy_standby(self, address: str) -> Cluster:
        assert self.units(), address
        return Cluster(self.juju)

    def share_machine(self, *units: str) -> None:
        assert set(units) <= set(self.juju.units)

    def shift_clock(self, unit: str) -> None:
        assert unit in self.juju.units

    def charm_is_on(self, unit: str) -> bool:
        return unit in self.juju.units

    def place(self, unit: str) -> None:
        assert unit in self.juju.units

    def learn(self) -> None:
        assert self.units()
