"""Read the events that probe charms log, wait for events, and make probes run steps."""

import contextlib
import dataclasses
import json
import re
import subprocess
import time
from typing import TYPE_CHECKING, Any

import jubilant
import pytest

from minijuju.model import behaviour
from minijuju.testing import hurting

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

EVENT_TIMEOUT = 240.0
"""How long to wait for an expected event, in seconds."""
BOOT_TIMEOUT = 240.0
"""How long to wait for new units, in seconds. A real cloud needs minutes."""
RECENT_LINES = 200
"""How many debug-log lines to read first. If they hold no known event, the whole log is read."""
QUIET_SECONDS = (0.8, 4.0)
"""Seconds without events after which a model counts as settled, on minijuju and on Juju."""


@dataclasses.dataclass
class Event:
    """One dispatch of a probe.

    Attributes:
        id: a unique ID.
        unit: the unit's name.
        name: the name of the hook or action.
        begin: the Unix time at which it started.
        env: its complete environment.
        cwd: its working directory.
        uid: its user ID.
        charm: the content of the file `version-of-probe` in the charm.
        seen: the hook tools that the probe called at the start, with their output.
        end: the Unix time at which it ended, or None.
        calls: the planned steps that it ran, with their output.
        code: its exit code, or None if it did not end.
    """

    id: str
    unit: str
    name: str
    begin: float
    env: dict[str, str]
    cwd: str
    uid: int
    charm: str
    seen: list[dict[str, Any]]
    end: float | None = None
    calls: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    code: int | None = None

    def output_of(self, *start: str) -> Any:
        """Return the parsed output of the first command in `seen` that begins with `start`."""
        for call in self.seen:
            if call["run"][: len(start)] == list(start):
                return json.loads(call["out"])
        raise KeyError(f"{self} did not ask {start}")

    @property
    def leader(self) -> bool:
        """Whether the unit was the leader when the event began."""
        return bool(self.output_of("is-leader"))

    @property
    def remote(self) -> dict[str, str]:
        """The remote unit's databag as the event saw it, or {} if there is no remote unit."""
        return self._databag(app=False)

    @property
    def remote_app(self) -> dict[str, str]:
        """The remote application's databag as the event saw it, or {} if there is none."""
        return self._databag(app=True)

    def _databag(self, *, app: bool) -> dict[str, str]:
        for call in self.seen:
            if call["run"][0] == "relation-get" and ("--app" in call["run"]) is app:
                return json.loads(call["out"]) if call["code"] == 0 else {}
        return {}

    def __str__(self) -> str:
        """Return a short form for assertion messages."""
        about = self.env.get("JUJU_REMOTE_UNIT") or self.env.get("JUJU_REMOTE_APP") or ""
        return f"{self.unit}:{self.name}({about})={self.code}"

    __repr__ = __str__


def parse_events(log: str, known: dict[str, Event]) -> bool:
    """Add the probe events in a debug-log to `known`.

    Returns:
        Whether the log contains an event that was already known.
    """
    overlaps = False
    ends: list[dict[str, Any]] = []
    for line in log.splitlines():
        _, mark, text = line.partition("PROBE {")
        if not mark:
            continue
        record = json.loads("{" + text)
        if record["phase"] == "end":
            ends.append(record)
            continue
        if record["id"] in known:
            overlaps = True
            continue
        known[record["id"]] = Event(
            id=record["id"],
            unit=record["unit"],
            name=record["event"],
            begin=record["at"],
            **{key: record[key] for key in ("env", "cwd", "uid", "charm", "seen")},
        )
    for record in ends:
        if record["id"] in known:
            event = known[record["id"]]
            event.end, event.calls, event.code = record["at"], record["calls"], record["code"]
    return overlaps


class Prober:
    """Observes and controls the probes in one model."""

    def __init__(self, juju: jubilant.Juju, on_minijuju: bool) -> None:
        self.juju = juju
        self.on_minijuju = on_minijuju
        self.behaviour = behaviour.for_version(juju.status().model.version)
        self._known: dict[str, Event] = {}

    # -- Reading events

    def events(
        self, *units: str, after: Collection[str] = (), updates: bool = False
    ) -> list[Event]:
        """Return events in the order in which they started.

        Args:
            units: the units or applications to include. The default is all.
            after: a result of `mark`. The events in it are left out.
            updates: whether to include `update-status`.
        """
        if not parse_events(self.juju.debug_log(limit=RECENT_LINES), self._known):
            parse_events(self.juju.debug_log(limit=0), self._known)
        return [
            event
            for event in sorted(self._known.values(), key=lambda event: event.begin)
            if event.id not in after
            and (not units or event.unit in units or event.unit.rpartition("/")[0] in units)
            and (updates or event.name != "update-status")
        ]

    def event_names(self, unit: str, after: Collection[str] = ()) -> list[str]:
        """Return the names of a unit's events, in order."""
        return [event.name for event in self.events(unit, after=after)]

    def mark(self) -> set[str]:
        """Return the IDs of all events so far, to pass as `after` later."""
        return {event.id for event in self.events(updates=True)}

    # -- Waiting

    def until(
        self,
        check: Callable[[], Any],
        what: str,
        timeout: float = EVENT_TIMEOUT,
    ) -> Any:
        """Wait until `check` returns a true value, and return that value."""
        deadline = time.monotonic() + timeout
        while True:
            found = check()
            if found:
                return found
            if time.monotonic() > deadline:
                pytest.fail(f"not within {timeout:g} s: {what}")
            time.sleep(0.3)

    def expect(
        self,
        unit: str,
        name: str,
        after: Collection[str] = (),
        *,
        where: Callable[[Event], bool] = lambda _: True,
        timeout: float = EVENT_TIMEOUT,
    ) -> Event:
        """Wait until a unit, or any unit of an application, has finished an event. Return it."""

        def check() -> Event | None:
            for event in self.events(unit, after=after, updates=name == "update-status"):
                if event.name == name and event.end is not None and where(event):
                    return event
            return None

        return self.until(check, f"{name} in {unit}", timeout)

    def settle(self, timeout: float = BOOT_TIMEOUT) -> jubilant.Status:
        """Wait until all agents are idle and no new event has occurred for a while."""
        deadline = time.monotonic() + timeout
        before: set[str] | None = None
        while time.monotonic() < deadline:
            status = self.juju.status()
            now = self.mark() if _idle(status) else None
            if now is not None and now == before:
                return status
            before = now
            time.sleep(QUIET_SECONDS[0] if self.on_minijuju else QUIET_SECONDS[1])
        pytest.fail(f"the model does not come to rest within {timeout:g} s")

    def wait_until_removed(self, unit: str, timeout: float = EVENT_TIMEOUT) -> None:
        """Wait until a unit is removed."""
        self.until(lambda: unit not in self.units(), f"removal of {unit}", timeout)

    # -- Acting

    def units(self, *applications: str) -> dict[str, jubilant.statustypes.UnitStatus]:
        """Return the units of these applications, or of all applications, by name."""
        status = self.juju.status()
        return {
            name: unit
            for application in applications or status.apps
            for name, unit in status.get_units(application).items()
        }

    def leader(self, application: str) -> str:
        """Return the leader according to the status, or ""."""
        found = [name for name, unit in self.units(application).items() if unit.leader]
        return found[0] if found else ""

    def other_units(self, application: str, unit: str) -> list[str]:
        """Return the units of an application except `unit`."""
        return [name for name in self.units(application) if name != unit]

    def run_steps(self, unit: str, *steps: Any, wait: float = 60) -> list[dict[str, Any]]:
        """Run steps in an action, and return their exit codes and output."""
        task = self.juju.run(unit, "do", {"steps": json.dumps(steps)}, wait=wait)
        return json.loads(task.results["calls"])

    def run_tool(self, unit: str, *words: str, stdin: str | None = None) -> tuple[int, str, str]:
        """Run a hook tool in an action, and return its exit code, stdout and stderr."""
        (call,) = self.run_steps(unit, {"run": list(words), "stdin": stdin})
        return call["code"], call["out"], call["err"]

    def tool_json(self, unit: str, *words: str) -> Any:
        """Run a hook tool that must succeed, and return its parsed JSON output."""
        code, out, err = self.run_tool(unit, *words)
        assert code == 0, err
        return json.loads(out)

    def start_action(self, unit: str, *steps: Any) -> str:
        """Queue an action that runs these steps, and return the task's ID."""
        words = ["run", "--model", str(self.juju.model), "--background", "--string-args"]
        answer = subprocess.run(
            ["juju", *words, unit, "do", f"steps={json.dumps(steps)}"],
            check=True,
            timeout=60,
            capture_output=True,
            text=True,
        )
        found = re.search(r"with task (\d+)", answer.stderr)
        assert found, answer
        assert answer.stdout == ""
        return found[1]

    def set_plan(self, application: str, **steps: list[Any]) -> None:
        """Set an application's plan. Each keyword is an event name, or `every` for all events."""
        names = {
            ("*" if name == "every" else name.replace("_", "-")): todo
            for name, todo in steps.items()
        }
        self.juju.config(application, {"plan": json.dumps(names)})

    def set_unit_plan(self, unit: str, **steps: list[Any]) -> None:
        """Set the plan of one unit. This writes a file, so it triggers no hook."""
        names = {name.replace("_", "-"): todo for name, todo in steps.items()}
        folder = f"/var/lib/probe/{unit.replace('/', '-')}"
        self.juju.cli(
            *("ssh", unit, "sudo", "tee", f"{folder}/plan.json"), stdin=json.dumps(names)
        )

    def shell(self, target: str, command: str) -> str:
        """Run a shell command as root on a unit's machine or a machine, outside any hook."""
        return self.juju.cli("ssh", target, "sudo", "bash", "-c", f"'{command}'")

    @staticmethod
    def gate(name: str) -> str:
        """Return a step that blocks until `open_gate` is called with the same name."""
        return f"until [ -e /run/probe-{name} ]; do sleep 0.1; done"

    def open_gate(self, unit: str, name: str) -> None:
        """Unblock a unit's `gate` step, as soon as its machine accepts SSH."""

        def passed() -> bool:
            with contextlib.suppress(jubilant.CLIError):
                self.shell(unit, f"touch /run/probe-{name}")
                return True
            return False

        self.until(passed, f"{unit} can be entered", BOOT_TIMEOUT)

    def machine(self, unit: str) -> str:
        """Return the ID of a unit's machine."""
        return self.units()[unit].machine

    # -- Injecting faults

    def ends_with_last_hooks(self, events: list[Event]) -> bool:
        """Return whether a unit's events end with `stop` and `remove`, which Juju 4 may omit."""
        names = [event.name for event in events]
        early = self.behaviour.deletes_during_stop and names[-1] == "stop"
        return early or names[-2:] == ["stop", "remove"]

    def chaos(self, action: str, machine: str) -> None:
        """Kill, start, pause, resume or reboot a machine."""
        hurting.hurt(self.juju, action, machine)


def _idle(status: jubilant.Status) -> bool:
    agents = [
        unit.juju_status.current
        for application in status.apps
        for unit in status.get_units(application).values()
    ]
    return all(agent == "idle" for agent in agents)


@contextlib.contextmanager
def expect_error() -> Any:
    """Expect a command to fail. Yield a list that holds the command's stderr afterwards."""
    text: list[str] = []
    with pytest.raises(jubilant.CLIError) as error:
        yield text
    text.append(error.value.stderr)
