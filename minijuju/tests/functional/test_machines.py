"""What machines promise, on real ones."""

from __future__ import annotations

import concurrent.futures
import os
import pathlib
import signal
import socket
import subprocess
import sys
import textwrap
import time

import pytest
from machines_support import Make, Trio, eventually, reaches

from minijuju.machines import commands, control_group, image_recipe, machine, network, system

pytestmark = pytest.mark.slow


def running_command(one: machine.Machine) -> subprocess.Popen[str]:
    """A command inside that goes on until it is killed."""
    words = ["sh", "-c", "echo up; exec sleep 1000"]
    process = one.popen(words, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    with process.stdout:
        assert process.stdout.readline() == "up\n"
    return process


def test_given_three_machines_when_started_at_once_then_all_are_up(
    make: Make,
) -> None:
    machines = [make() for _ in range(3)]
    for one in machines:
        one.create()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(machine.Machine.start, machines))
    for one in machines:
        assert one.state() is control_group.State.RUNNING
        one.destroy()


def test_given_a_machine_when_looked_at_then_it_is_a_juju_machine(trio: Trio) -> None:
    one = trio[0]
    assert one.run(["hostname"]).stdout.strip() == one.hostname
    assert one.run(["systemctl", "is-system-running", "--wait"]).stdout.strip() == "running"
    assert "VERSION_CODENAME=noble" in one.run(["cat", "/etc/os-release"]).stdout
    assert one.run(["sudo", "id", "-u"], user="ubuntu").stdout.strip() == "0"
    assert one.run(["pwd"], user="ubuntu").stdout.strip() == "/home/ubuntu"


def test_given_an_environment_when_a_command_runs_then_it_gets_exactly_that(trio: Trio) -> None:
    given = {"PATH": "/usr/bin", "JUJU_UNIT_NAME": "a/0", "MULTI": "a\nb", "EMPTY": ""}
    out = trio[0].run(["cat", "/proc/self/environ"], env=given).stdout
    assert dict(entry.split("=", 1) for entry in out.split("\0") if entry) == given


def test_given_a_command_when_it_fails_or_is_missing_then_its_code_says_so(trio: Trio) -> None:
    assert trio[0].run(["sh", "-c", "exit 7"], check=False).returncode == 7
    assert trio[0].run(["no-such-command"], check=False).returncode == 127
    with pytest.raises(system.CommandError, match="no user nobody-here"):
        trio[0].run(["true"], user="nobody-here")


def test_given_a_running_command_when_signalled_then_the_command_gets_the_signal(
    trio: Trio,
) -> None:
    script = "trap 'echo caught; exit 3' TERM; echo up; while :; do sleep 0.1; done"
    with trio[0].popen(["sh", "-c", script], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "up\n"
        process.terminate()
        assert process.stdout.readline() == "caught\n"
        assert process.wait(60) == 3


def test_given_a_running_command_when_killed_then_it_is_gone_inside_too(trio: Trio) -> None:
    with trio[0].popen(["sleep", "4711"]) as process:
        assert eventually(lambda: "4711" in trio[0].run(["ps", "-eo", "args"]).stdout)
        process.kill()
        process.wait(60)
    assert eventually(lambda: "4711" not in trio[0].run(["ps", "-eo", "args"]).stdout)


def test_given_a_running_machine_when_killed_then_its_commands_die_and_its_files_stay(
    trio: Trio,
) -> None:
    one = trio[2]
    one.run(["sh", "-c", "echo kept > /root/kept"])
    process = running_command(one)
    one.kill()
    assert process.wait(60) == -signal.SIGKILL
    assert one.state() is control_group.State.STOPPED
    assert (one.root / "root/kept").read_text() == "kept\n"
    with pytest.raises(system.Error, match="not running"):
        one.run(["true"])
    (one.root / "root/written-while-off").write_text("seen")
    one.start()
    assert one.run(["cat", "/root/written-while-off"]).stdout == "seen"


def test_given_a_machine_when_stopped_then_its_services_end_in_order(trio: Trio) -> None:
    one = trio[2]
    unit = "[Service]\nExecStart=/bin/sleep 1000\nExecStop=/bin/touch /root/stopped-in-order\n"
    (one.root / "etc/systemd/system/probe.service").write_text(unit)
    one.run(["systemctl", "daemon-reload"])
    one.run(["systemctl", "start", "probe"])
    one.stop()
    assert one.state() is control_group.State.STOPPED
    assert (one.root / "root/stopped-in-order").exists()
    one.start()


def test_given_a_machine_when_paused_then_it_answers_only_after_resume(trio: Trio) -> None:
    one, other, _ = trio
    server = "import http.server as h; h.test(h.SimpleHTTPRequestHandler, port=7001)"
    with other.popen(["python3", "-c", server], stdout=subprocess.DEVNULL) as process:

        def connect() -> bytes:
            with socket.create_connection((str(other.address), 7001), timeout=1) as peer:
                peer.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return peer.recv(100)

        def answers() -> bool:
            try:
                return bool(connect())
            except OSError:
                return False

        assert eventually(answers)
        other.pause()
        assert other.state() is control_group.State.PAUSED
        assert not answers()
        other.resume()
        assert other.state() is control_group.State.RUNNING
        assert eventually(answers)
        process.kill()
    assert reaches(one, other)


def test_given_a_paused_machine_when_killed_then_it_is_off(trio: Trio) -> None:
    trio[2].pause()
    trio[2].kill()
    assert trio[2].state() is control_group.State.STOPPED
    trio[2].start()


@pytest.mark.parametrize("inside", [True, False])
def test_given_an_attached_directory_when_the_machine_reboots_then_it_comes_back_with_it(
    trio: Trio, tmp_path: pathlib.Path, inside: bool
) -> None:
    one = trio[1]
    (tmp_path / "file").write_text("seen")
    one.attach(tmp_path, "/srv/attached")
    before = one.boot_id
    process = running_command(one)
    if inside:
        one.run(["systemctl", "reboot"], check=False)
        assert eventually(lambda: one.boot_id not in (None, before))
        one.start()
    else:
        one.reboot()
    assert process.wait(60)
    assert one.boot_id not in (None, before)
    assert one.run(["cat", "/srv/attached/file"]).stdout == "seen"
    assert reaches(one, trio[0])
    one.detach("/srv/attached")
    assert one.run(["ls", "/srv/attached"]).stdout == ""


def test_given_a_shutdown_inside_when_it_ends_then_the_machine_is_stopped(trio: Trio) -> None:
    one = trio[2]
    one.run(["systemctl", "poweroff"], check=False)
    assert eventually(lambda: one.state() is control_group.State.STOPPED)
    one.start()


def test_given_a_read_only_directory_when_written_inside_then_it_refuses(
    trio: Trio, tmp_path: pathlib.Path
) -> None:
    trio[0].attach(tmp_path, "/srv/read-only", read_only=True)
    assert trio[0].run(["touch", "/srv/read-only/x"], check=False).returncode != 0
    trio[0].detach("/srv/read-only")


def test_given_a_busy_directory_when_detached_then_only_force_takes_it(
    trio: Trio, tmp_path: pathlib.Path
) -> None:
    one = trio[0]
    one.attach(tmp_path, "/srv/busy")
    with one.popen(["sleep", "1000"], cwd="/srv/busy") as process:
        assert eventually(lambda: "sleep 1000" in one.run(["ps", "-eo", "args"]).stdout)
        with pytest.raises(system.CommandError):
            one.detach("/srv/busy")
        one.detach("/srv/busy", force=True)
        process.kill()
    assert one.attachments() == ()


def test_given_a_socket_in_the_run_directory_when_used_inside_then_it_answers(
    trio: Trio,
) -> None:
    one = trio[0]
    with socket.socket(socket.AF_UNIX) as server:
        # Bound by a short path: a socket's may have 107 bytes.
        here = os.open(one.run_dir, os.O_RDONLY)
        server.bind(f"/proc/self/fd/{here}/s")
        server.listen()
        script = (
            "import socket; s = socket.socket(socket.AF_UNIX); "
            f"s.connect('{machine.RUN_DIRECTORY}/s'); print(s.recv(10).decode())"
        )
        with one.popen(["python3", "-c", script], stdout=subprocess.PIPE, text=True) as client:
            server.settimeout(10)
            peer, _ = server.accept()
            with peer:
                peer.sendall(b"hello")
            assert client.communicate(timeout=10)[0] == "hello\n"
        os.close(here)
    (one.run_dir / "s").unlink()


def test_given_no_outside_network_when_a_package_is_installed_then_the_image_has_it(
    trio: Trio,
) -> None:
    wanted = image_recipe.read().repository
    if not wanted:
        pytest.skip("this project's image has no package repository")
    trio[0].run(["apt-get", "update"], timeout=60)
    trio[0].run(
        ["apt-get", "install", "-y", wanted[-1]],
        timeout=120,
        env={"PATH": commands.PATH, "DEBIAN_FRONTEND": "noninteractive"},
    )
    status = trio[0].run(["dpkg-query", "-W", "-f", "${Status}", wanted[-1]]).stdout
    assert status == "install ok installed"


def test_given_a_starter_that_dies_when_another_process_looks_then_the_machine_runs(
    make: Make,
) -> None:
    one = make()
    one.create()
    script = textwrap.dedent(f"""
        import os, pathlib, signal
        from minijuju.machines import machine
        machine.Machine.load(pathlib.Path({str(one.directory)!r})).start()
        os.kill(os.getpid(), signal.SIGKILL)
    """)
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run([sys.executable, "-c", script], env=env, check=False, timeout=60)
    assert done.returncode == -signal.SIGKILL
    assert one.state() is control_group.State.RUNNING
    assert one.run(["hostname"]).stdout.strip() == one.hostname
    one.destroy()


def test_given_leftovers_of_a_crash_when_created_again_then_they_are_gone(make: Make) -> None:
    one = make()
    one.create()
    one.start()
    one.run(["touch", "/root/old"])
    one.create()
    assert one.state() is control_group.State.STOPPED
    one.start()
    assert not (one.root / "root/old").exists()
    one.destroy()


def test_given_a_machine_when_destroyed_then_nothing_of_it_is_left(
    make: Make, net: network.Network
) -> None:
    one = make()
    one.create()
    one.start()
    net.cut(one)
    process = running_command(one)
    one.destroy()
    assert process.wait(60) == -signal.SIGKILL
    assert not one.directory.exists()
    assert str(one.directory) not in pathlib.Path("/proc/self/mountinfo").read_text()
    assert str(one.directory) not in system.run("losetup", "--list")
    assert one.id not in system.run("ip", "link")
    assert one.id not in system.run("nft", "list", "ruleset")
    assert one.id not in system.run("ps", "-eo", "args")
    assert str(one.directory) not in system.run("ps", "-eo", "args")
    assert not [*pathlib.Path("/sys/fs/cgroup").glob(f"**/{one.id}")]
    assert [*one.directory.parent.glob(f"*{one.directory.name}*")] == []
    one.destroy()


def test_given_a_host_that_lost_everything_when_started_then_the_machine_is_as_it_was(
    make: Make, tmp_path: pathlib.Path, root_image: pathlib.Path
) -> None:
    net = network.Network(tmp_path / "network")
    net.up()
    one = machine.Machine(
        tmp_path / "m",
        image=root_image,
        name="lost",
        hostname="juju-lost-0",
        network=net,
        address=net.address(0),
    )
    try:
        one.create()
        one.start()
        one.run(["sh", "-c", "echo kept > /root/kept"])
        one.kill()
        # What a reboot of the host takes away.
        system.run("umount", str(one.directory / "root"))
        system.run("umount", str(one.directory / "disk"))
        system.run("ip", "link", "delete", net.bridge)
        again = machine.Machine.load(one.directory)
        assert again.state() is control_group.State.STOPPED
        again.network.up()
        again.start()
        assert again.run(["cat", "/root/kept"]).stdout == "kept\n"
        assert again.run(["ping", "-c1", "-W1", str(net.gateway)]).returncode == 0
    finally:
        one.destroy()
        net.down()


@pytest.mark.parametrize("delay", [0.0, 0.05, 0.1, 0.2, 0.4])
def test_given_a_process_killed_while_it_creates_when_created_again_then_it_works(
    make: Make, delay: float
) -> None:
    one = make()
    script = textwrap.dedent(f"""
        import pathlib
        from minijuju.machines import machine, network
        one = machine.Machine(
            pathlib.Path({str(one.directory)!r}), image=pathlib.Path({str(one.image)!r}),
            name="x", hostname="x", address="{one.address}",
            network=network.Network(pathlib.Path({str(one.network.directory)!r})),
        )
        print("go", flush=True)
        one.create()
        one.start()
        one.destroy()
    """)
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    with subprocess.Popen(
        [sys.executable, "-c", script], env=env, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout
        process.stdout.readline()
        time.sleep(delay)
        process.kill()
    one.create()
    one.start()
    assert one.run(["hostname"]).stdout.strip() == one.hostname
    one.destroy()
    assert one.directory.name not in {path.name for path in one.directory.parent.iterdir()}
    assert str(one.directory) not in pathlib.Path("/proc/self/mountinfo").read_text()
    assert str(one.directory) not in system.run("losetup", "--list")
