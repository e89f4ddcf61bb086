"""The controller's daemon recovers its models after it is killed at any point."""

import contextlib
import os
import pathlib
import signal
import time
from typing import TYPE_CHECKING, Any

import pytest

from minijuju.controller import client
from minijuju.model import errors

pytestmark = pytest.mark.slow

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

METADATA = "name: probe\nsummary: s\ndescription: d\npeers: {mates: {interface: probe-peer}}\n"
CONFIG = "options: {text: {type: string, default: a}}\n"
DISPATCH = """\
#!/bin/bash
if [ "$JUJU_DISPATCH_PATH" = actions/slow ]; then sleep 3018; fi
if [ -e /root/slow ] && [ "$JUJU_DISPATCH_PATH" = hooks/config-changed ]; then sleep 3017; fi
if [ "$JUJU_DISPATCH_PATH" = hooks/leader-elected ] && [ "$(config-get text)" = long ]; then
    sleep 3016
fi
if [ "$JUJU_DISPATCH_PATH" = hooks/start ]; then status-set active; fi
echo "$JUJU_DISPATCH_PATH" >> /root/hooks
"""


class Home:
    """A separate controller with one model, `m`."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory

    def __call__(self, verb: str, **params: Any) -> Any:
        return client.call(verb, {"model": "m", **params}, directory=self.directory)

    def call(self, verb: str, **params: Any) -> Any:
        """Call an API method without passing the model `m`."""
        return client.call(verb, params, directory=self.directory)

    def kill(self, number: int = signal.SIGKILL) -> None:
        """Send a signal to the daemon, and wait until it has exited."""
        pid = int((self.directory / "pid").read_text())
        os.kill(pid, number)
        until(lambda: not os.path.exists(f"/proc/{pid}"), "the daemon has exited")

    def unit(self, name: str = "probe/0") -> dict[str, Any]:
        applications = self("view", name="status")["applications"]
        return applications[name.partition("/")[0]]["units"][name]

    def shell(self, script: str) -> dict[str, Any]:
        """Run a script on machine 0, and return its results."""
        (task,) = self("execute", command=script, machines=["0"])["tasks"]
        done = self("wait_tasks", tasks=[task["id"]], timeout=30)
        return done[task["id"]]["results"]


def until(condition: Callable[[], bool], what: str, seconds: float = 60) -> None:
    """Poll until `condition()` is true, and fail after `seconds`."""
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"timed out after {seconds} s waiting until {what}"
        time.sleep(0.1)


def is_sleeping(seconds: str) -> bool:
    """Return whether `sleep SECONDS` is running in any machine on this host."""
    wanted = b"sleep\0" + seconds.encode() + b"\0"
    for folder in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (folder / "cmdline").read_bytes() == wanted:
                return True
    return False


def status(home: Home, name: str = "probe/0") -> tuple[str, str]:
    unit = home.unit(name)
    return unit["workload-status"]["current"], unit["juju-status"]["current"]


def machine_started(home: Home, model: str) -> bool:
    """Return whether machine 0 of a model has started."""
    machine = home.call("view", model=model, name="machines")["0"]
    return machine["juju-status"]["current"] == "started"


@pytest.fixture(scope="module")
def probe(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The directory of a small charm."""
    folder = tmp_path_factory.mktemp("charm")
    (folder / "metadata.yaml").write_text(METADATA)
    (folder / "config.yaml").write_text(CONFIG)
    (folder / "actions.yaml").write_text("slow: {}\n")
    (folder / "dispatch").write_text(DISPATCH)
    (folder / "dispatch").chmod(0o755)
    return str(folder)


@pytest.fixture(scope="module")
def home(
    tmp_path_factory: pytest.TempPathFactory, probe: str, root_image: pathlib.Path
) -> Iterator[Home]:
    made = Home(tmp_path_factory.mktemp("home"))
    client.call("add_model", {"name": "m"}, directory=made.directory)
    made("deploy", charm=probe)
    until(lambda: status(made) == ("active", "idle"), "the unit is up")
    yield made
    made("destroy_model", force=True, destroy_storage=True)
    made.kill(signal.SIGTERM)


def test_idle_controller_keeps_its_state_when_killed(
    home: Home,
) -> None:
    before = home.shell("cat /root/hooks")["stdout"]
    boot = home.shell("cat /proc/sys/kernel/random/boot_id")["stdout"]
    home.kill()
    until(lambda: status(home) == ("active", "idle"), "the unit is back")
    time.sleep(1)
    assert home.shell("cat /root/hooks")["stdout"] == before
    assert home.shell("cat /proc/sys/kernel/random/boot_id")["stdout"] == boot


def test_hook_is_retried_after_controller_kill(
    home: Home,
) -> None:
    home.shell("touch /root/slow")
    home("config", application="probe", values={"text": "b"})
    until(lambda: is_sleeping("3017"), "the hook runs")
    home.kill()
    assert is_sleeping("3017"), "the machine must keep running without the controller"
    until(lambda: status(home)[0] == "error", "the hook counts as failed")
    assert not is_sleeping("3017")
    home.shell("rm -f /root/slow")
    until(lambda: status(home) == ("active", "idle"), "the hook was tried again")
    assert home.shell("tail -n 1 /root/hooks")["stdout"] == "hooks/config-changed\n"


def test_action_fails_after_controller_kill(
    home: Home,
) -> None:
    (task,) = home("run", receivers=["probe/0"], action="slow")["tasks"]
    until(lambda: is_sleeping("3018"), "the action runs")
    home.kill()
    done = home("wait_tasks", tasks=[task["id"]], timeout=30)[task["id"]]
    assert (done["status"], done["message"]) == ("failed", "action terminated")
    assert not is_sleeping("3018")


def test_unit_recovers_when_controller_is_killed_during_leader_elected(
    home: Home, probe: str
) -> None:
    home("model_config", values={"minijuju-lease-seconds": "2"})
    home("deploy", charm=probe, application="led", config={"text": "long"})
    until(lambda: is_sleeping("3016"), "the hook runs")
    machine = home.unit("led/0")["machine"]
    home("chaos", action="kill", machine=machine)
    home("config", application="led", values={"text": "short"})
    home("add_unit", application="led")
    until(lambda: bool(home.unit("led/1").get("leader")), "another leads")
    home("chaos", action="start", machine=machine)
    until(lambda: status(home, "led/0") == ("active", "idle"), "the unit is active")
    assert home.unit("led/1")["leader"]


def test_juju4_model_needs_ssh_key(home: Home, probe: str) -> None:
    with pytest.raises(errors.JujuError, match="unsupported agent version"):
        home.call("bootstrap", version="2.9")
    assert home.call("bootstrap", version="4.0").startswith("4.0.")
    home.call("add_model", name="four", switch=False)
    home.call("bootstrap", version="3.6")
    try:
        home.call("deploy", model="four", charm=probe)
        shown = home.call("view", model="four", name="status")
        assert shown["model"]["version"].startswith("4.0.")
        assert home("view", name="status")["model"]["version"].startswith("3.6.")
        machine = {
            "model": "four",
            "source": "0:/etc/hostname",
            "destination": str(home.directory),
        }
        with pytest.raises(errors.JujuError, match="Permission denied"):
            home.call("copy", **machine)
        home.call("ssh_keys", model="four", add=["ssh-ed25519 AAAA one"], remove=[])
        until(lambda: machine_started(home, "four"), "the machine is up")
        home.call("copy", **machine)
        assert (home.directory / "hostname").read_text().startswith("juju-")
    finally:
        home.call("destroy_model", model="four", force=True, destroy_storage=True)


def test_controller_exits_if_a_background_thread_receives_the_signal(
    tmp_path: pathlib.Path,
) -> None:
    client.call("add_model", {"name": "m"}, directory=tmp_path)
    pid = int((tmp_path / "pid").read_text())
    tasks = pathlib.Path(f"/proc/{pid}/task")
    time.sleep(1)  # The request's thread ends, and the main thread waits for the next request.
    thread = next(int(each.name) for each in tasks.iterdir() if int(each.name) != pid)
    os.kill(thread, signal.SIGTERM)  # Linux prefers the thread whose ID it is given.
    try:
        until(lambda: not tasks.exists(), "the daemon has exited", 20)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
