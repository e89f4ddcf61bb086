"""Run the demo's commands, report their progress, and log them."""

import contextlib
import json
import os
import pathlib
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[1]
DEMO = ROOT / "build" / "demo"
HOME = DEMO / "home"
LOG = DEMO / "demo.log"
JUJU = DEMO / "bin" / "juju"
ETCD = ROOT / "build" / "etcd-bundled"
CLIENT = DEMO / "client"
TRANSCRIPT = DEMO / "transcript.txt"
"""The commands that `Demo.show` ran, with their output. picture.py draws this file."""
Units = dict[str, Any]
"""The status of each etcd unit, by name."""
POLL_SECONDS = 2  # Each `juju status` takes CPU time from the hooks.
STOP_SECONDS = 60
QUIET_SECONDS = 10
"""Seconds without output after which the demo reports that it is still waiting."""


class DemoError(Exception):
    """A step failed. The message says why."""


class Job:
    """A long command, which runs in the background until the `with` block around it ends.

    Each line of the command's output is passed to `report`. If the command still runs at the end
    of the block, it is interrupted as by Ctrl-C, so that it removes what it has half made.
    """

    def __init__(self, argv: Sequence[str], report: Callable[[str], None]) -> None:
        self._command = shlex.join(argv)
        self._report = report
        self._lines: list[str] = []
        # The process group lets one signal reach all of the command's children.
        self._process = subprocess.Popen(
            argv, cwd=ROOT, text=True, errors="replace", preexec_fn=os.setpgrp,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
        self._reader = threading.Thread(target=self._read_output, daemon=True)
        self._reader.start()

    def __enter__(self) -> Job:
        """Return the job, which is already running."""
        return self

    def __exit__(self, *_: object) -> None:
        """Interrupt the command if it still runs, and kill it if it does not exit in time."""
        for number in (signal.SIGINT, signal.SIGKILL):
            if self._reader.is_alive():
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(self._process.pid, number)
                self._reader.join(STOP_SECONDS)

    @property
    def last_line(self) -> str:
        """The last line of the command's output."""
        return self._lines[-1]

    def has_finished(self) -> bool:
        """Return whether the command has succeeded, or False while it still runs.

        Raises:
            DemoError: the command failed.
        """
        if self._reader.is_alive():
            return False
        if code := self._process.returncode:
            errors = [line for line in self._lines if line.startswith("ERROR ")]
            reason = errors[0] if errors else f"`{self._command}` exited with code {code}"
            raise DemoError(reason.removeprefix("ERROR "))
        return True

    def _read_output(self) -> None:
        with self._process as process:  # This waits for the exit, after the last line.
            for line in process.stdout or ():
                self._lines.append(line.rstrip())
                self._report(line.rstrip())


def wait_for(*jobs: Job) -> None:
    """Wait until all jobs have succeeded. Each has timeouts of its own.

    Raises:
        DemoError: a job failed. The others may still run.
    """
    while sum(job.has_finished() for job in jobs) < len(jobs):
        time.sleep(0.1)


class Demo:
    """One run of the demo, with numbered steps and a log of every command."""

    def __init__(self) -> None:
        self.begun = time.monotonic()
        self.step = "getting ready"
        self._count = 0

    def tell(self, text: str) -> None:
        """Print a message with the elapsed time, and log it."""
        line = f"[{time.monotonic() - self.begun:4.0f} s] {text}"
        print(f"{line}\n", end="", flush=True)  # One write, because jobs report from threads.
        self.note(line)

    def note(self, text: str) -> None:
        """Write to the log only."""
        with LOG.open("a") as log:
            log.write(text.rstrip("\n") + "\n")

    @contextlib.contextmanager
    def doing(self, text: str) -> Iterator[None]:
        """Announce a numbered step, which the block then performs."""
        self._count += 1
        self.step = text
        self.tell(f"{self._count:2}. {text}")
        yield

    def shell(self, *argv: str, timeout: float = 60, cwd: pathlib.Path = ROOT) -> str:
        """Run a command on this machine, and return its stdout.

        Raises:
            DemoError: the command failed or timed out.
        """
        shown = shlex.join(argv)
        self.note(f"$ {shown}")
        env = {**os.environ, "PATH": f"{JUJU.parent}:{ETCD}:{os.environ['PATH']}"}
        try:
            done = subprocess.run(
                argv, cwd=cwd, env=env, timeout=timeout, capture_output=True, text=True,
                check=False, stdin=subprocess.DEVNULL,
            )  # fmt: skip
        except subprocess.TimeoutExpired:
            raise DemoError(f"`{shown}` timed out after {timeout:g} s") from None
        self.note(done.stdout + done.stderr)
        if done.returncode:
            lines = (done.stderr or done.stdout).strip().splitlines()
            raise DemoError(f"`{shown}` failed: {lines[-1] if lines else done.returncode}")
        return done.stdout

    def start(self, *argv: str) -> Job:
        """Start a long command, and print its output as it comes."""
        self.note(f"$ {shlex.join(argv)}")
        return Job(argv, lambda line: self.tell(f"    {line}"))

    def show(self, command: str, *, as_client: bool = True) -> str:
        """Print and run a command line as a user would type it. Print and return its output.

        With `as_client`, the command has the issued credentials.
        """
        script = f". ./env && {command} 2>&1" if as_client else f"{command} 2>&1"
        output = self.shell("bash", "-c", script, cwd=CLIENT if as_client else ROOT, timeout=330)
        text = f"$ {command}\n{output.rstrip()}\n"
        print(text, end="", flush=True)
        with TRANSCRIPT.open("a") as transcript:
            transcript.write(text)
        return output

    def juju(self, *argv: str, timeout: float = 120) -> str:
        """Run a `juju` command against the demo's controller."""
        return self.shell(str(JUJU), *argv, timeout=timeout)

    def units(self) -> Units:
        """Return the status of each etcd unit."""
        status = json.loads(self.juju("status", "--format", "json"))
        return status["applications"].get("etcd", {}).get("units", {})

    def action(self, unit: str, name: str, *params: str) -> dict[str, Any]:
        """Run an action and return its results.

        Raises:
            DemoError: it did not complete.
        """
        words = ["run", "--format", "json", "--wait", "5m", unit, name, *params]
        answer = json.loads(self.juju(*words, timeout=330) or "{}")
        task = next(iter(answer.values()), {})
        if task.get("status") != "completed":
            raise DemoError(f"action {name} on {unit}: {task.get('message') or 'no result'}")
        return task.get("results", {})

    def etcdctl(self, *argv: str) -> str:
        """Run etcdctl on this machine, using only the issued credentials."""
        words = ["etcdctl", "--dial-timeout=5s", "--command-timeout=10s", *argv]
        return self.shell("bash", "-c", '. ./env && exec "$0" "$@"', *words, cwd=CLIENT)

    def until(self, wanted: Callable[[Units], bool], seconds: float, what: str) -> None:
        """Wait until `wanted` accepts the units, and print each change of their status.

        Raises:
            DemoError: the wait timed out, or a unit is in error.
        """
        deadline = time.monotonic() + seconds
        seen: dict[str, str] = {}
        last_output = time.monotonic()
        while True:
            busy: list[str] = []
            units = self.units()
            for name, unit in sorted(units.items()):
                workload, agent = unit["workload-status"], unit["juju-status"]
                now = f"{workload['current']}: {workload.get('message', '')}".rstrip(": ")
                if seen.get(name) != now:
                    self.tell(f"    {name} {now}")
                    seen[name] = now
                    last_output = time.monotonic()
                if workload["current"] == "error":
                    raise DemoError(f"{name}: {workload.get('message')}")
                if agent["current"] == "executing":
                    busy.append(f"{name} {agent.get('message', '')}")
            if time.monotonic() - last_output > QUIET_SECONDS:
                self.tell(f"    still waiting: {', '.join(busy) or 'no hook is running'}")
                last_output = time.monotonic()
            if wanted(units):
                return
            if time.monotonic() > deadline:
                states = "; ".join(f"{name} {state}" for name, state in sorted(seen.items()))
                raise DemoError(f"Timed out after {seconds:g} s waiting for {what} ({states})")
            time.sleep(POLL_SECONDS)
