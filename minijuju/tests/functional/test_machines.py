"""The lifecycle, commands and mounts of real machines."""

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

from minijuju.machines import image_recipe, system
from minijuju.machines.container import commands, control_group, machine, network

pytestmark = pytest.mark.slow


def running_command(subject: machine.Machine) -> subprocess.Popen[str]:
    """Start a command in the machine that runs until it is killed."""
    words = ["sh", "-c", "echo up; exec sleep 1000"]
    process = subject.popen(words, stdout=subprocess.PIPE, text=True)
    assert process.stdout
    with process.stdout:
        assert process.stdout.readline() == "up\n"
    return process


def test_machines_start_concurrently(
    make: Make,
) -> None:
    machines = [make() for _ in range(3)]
    for subject in machines:
        subject.create()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(machine.Machine.start, machines))
    for subject in machines:
        assert subject.state() is control_group.State.RUNNING
        subject.destroy()


def test_machine_looks_like_a_juju_machine(trio: Trio) -> None:
    subject = trio[0]
    assert subject.run(["hostname"]).stdout.strip() == subject.hostname
    assert subject.run(["systemctl", "is-system-running", "--wait"]).stdout.strip() == "running"
    assert "VERSION_CODENAME=noble" in subject.run(["cat", "/etc/os-release"]).stdout
    assert subject.run(["sudo", "id", "-u"], user="ubuntu").stdout.strip() == "0"
    assert subject.run(["pwd"], user="ubuntu").stdout.strip() == "/home/ubuntu"


def test_command_gets_exact_environment(trio: Trio) -> None:
    given = {"PATH": "/usr/bin", "JUJU_UNIT_NAME": "a/0", "MULTI": "a\nb", "EMPTY": ""}
    out = trio[0].run(["cat", "/proc/self/environ"], env=given).stdout
    assert dict(entry.split("=", 1) for entry in out.split("\0") if entry) == given


def test_command_exit_codes_are_returned(trio: Trio) -> None:
    assert trio[0].run(["sh", "-c", "exit 7"], check=False).returncode == 7
    assert trio[0].run(["no-such-command"], check=False).returncode == 127
    with pytest.raises(system.CommandError, match="user nobody-here does not exist"):
        trio[0].run(["true"], user="nobody-here")


def test_signal_is_forwarded_to_command(
    trio: Trio,
) -> None:
    script = "trap 'echo caught; exit 3' TERM; echo up; while :; do sleep 0.1; done"
    with trio[0].popen(["sh", "-c", script], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline() == "up\n"
        process.terminate()
        assert process.stdout.readline() == "caught\n"
        assert process.wait(60) == 3


def test_killed_command_dies_inside_machine(trio: Trio) -> None:
    with trio[0].popen(["sleep", "4711"]) as process:
        assert eventually(lambda: "4711" in trio[0].run(["ps", "-eo", "args"]).stdout)
        process.kill()
        process.wait(60)
    assert eventually(lambda: "4711" not in trio[0].run(["ps", "-eo", "args"]).stdout)


def test_killing_machine_stops_commands_and_keeps_files(
    trio: Trio,
) -> None:
    subject = trio[2]
    subject.run(["sh", "-c", "echo kept > /root/kept"])
    process = running_command(subject)
    subject.kill()
    assert process.wait(60) == -signal.SIGKILL
    assert subject.state() is control_group.State.STOPPED
    assert (subject.root / "root/kept").read_text() == "kept\n"
    with pytest.raises(system.Error, match="not running"):
        subject.run(["true"])
    (subject.root / "root/written-while-off").write_text("seen")
    subject.start()
    assert subject.run(["cat", "/root/written-while-off"]).stdout == "seen"


def test_stop_shuts_services_down_cleanly(trio: Trio) -> None:
    subject = trio[2]
    unit = "[Service]\nExecStart=/bin/sleep 1000\nExecStop=/bin/touch /root/stopped-in-order\n"
    (subject.root / "etc/systemd/system/probe.service").write_text(unit)
    subject.run(["systemctl", "daemon-reload"])
    subject.run(["systemctl", "start", "probe"])
    subject.stop()
    assert subject.state() is control_group.State.STOPPED
    assert (subject.root / "root/stopped-in-order").exists()
    subject.start()


def test_paused_machine_responds_after_resume(trio: Trio) -> None:
    subject, other, _ = trio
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
    assert reaches(subject, other)


def test_paused_machine_can_be_killed(trio: Trio) -> None:
    trio[2].pause()
    trio[2].kill()
    assert trio[2].state() is control_group.State.STOPPED
    trio[2].start()


@pytest.mark.parametrize("inside", [True, False])
def test_attached_directory_survives_reboot(
    trio: Trio, tmp_path: pathlib.Path, inside: bool
) -> None:
    subject = trio[1]
    (tmp_path / "file").write_text("seen")
    subject.attach(tmp_path, "/srv/attached")
    before = subject.boot_id
    process = running_command(subject)
    if inside:
        subject.run(["systemctl", "reboot"], check=False)
        assert eventually(lambda: subject.boot_id not in (None, before))
        subject.start()
    else:
        subject.reboot()
    assert process.wait(60)
    assert subject.boot_id not in (None, before)
    assert subject.run(["cat", "/srv/attached/file"]).stdout == "seen"
    assert reaches(subject, trio[0])
    subject.detach("/srv/attached")
    assert subject.run(["ls", "/srv/attached"]).stdout == ""


def test_poweroff_inside_stops_machine(trio: Trio) -> None:
    subject = trio[2]
    subject.run(["systemctl", "poweroff"], check=False)
    assert eventually(lambda: subject.state() is control_group.State.STOPPED)
    subject.start()


def test_read_only_attached_directory_rejects_writes(trio: Trio, tmp_path: pathlib.Path) -> None:
    trio[0].attach(tmp_path, "/srv/read-only", read_only=True)
    assert trio[0].run(["touch", "/srv/read-only/x"], check=False).returncode != 0
    trio[0].detach("/srv/read-only")


def test_detaching_busy_directory_needs_force(trio: Trio, tmp_path: pathlib.Path) -> None:
    subject = trio[0]
    subject.attach(tmp_path, "/srv/busy")
    with subject.popen(["sleep", "1000"], cwd="/srv/busy") as process:
        assert eventually(lambda: "sleep 1000" in subject.run(["ps", "-eo", "args"]).stdout)
        with pytest.raises(system.CommandError):
            subject.detach("/srv/busy")
        subject.detach("/srv/busy", force=True)
        process.kill()
    assert subject.attachments() == ()


def test_socket_in_run_directory_works(
    trio: Trio,
) -> None:
    subject = trio[0]
    with socket.socket(socket.AF_UNIX) as server:
        # Bind through a short path, because a socket's path is limited to 107 bytes.
        here = os.open(subject.run_dir, os.O_RDONLY)
        server.bind(f"/proc/self/fd/{here}/s")
        server.listen()
        script = (
            "import socket; s = socket.socket(socket.AF_UNIX); "
            f"s.connect('{machine.RUN_DIRECTORY}/s'); print(s.recv(10).decode())"
        )
        with subject.popen(["python3", "-c", script], stdout=subprocess.PIPE, text=True) as client:
            server.settimeout(10)
            peer, _ = server.accept()
            with peer:
                peer.sendall(b"hello")
            assert client.communicate(timeout=10)[0] == "hello\n"
        os.close(here)
    (subject.run_dir / "s").unlink()


def test_packages_install_without_network(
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


def test_machine_outlives_the_process_that_started_it(
    make: Make,
) -> None:
    subject = make()
    subject.create()
    script = textwrap.dedent(f"""
        import os, pathlib, signal
        from minijuju.machines.container import machine
        machine.Machine.load(pathlib.Path({str(subject.directory)!r})).start()
        os.kill(os.getpid(), signal.SIGKILL)
    """)
    env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    done = subprocess.run([sys.executable, "-c", script], env=env, check=False, timeout=60)
    assert done.returncode == -signal.SIGKILL
    assert subject.state() is control_group.State.RUNNING
    assert subject.run(["hostname"]).stdout.strip() == subject.hostname
    subject.destroy()


def test_create_replaces_previous_machine(make: Make) -> None:
    subject = make()
    subject.create()
    subject.start()
    subject.run(["touch", "/root/old"])
    subject.create()
    assert subject.state() is control_group.State.STOPPED
    subject.start()
    assert not (subject.root / "root/old").exists()
    subject.destroy()


def test_destroy_leaves_nothing_behind(make: Make, net: network.Network) -> None:
    subject = make()
    subject.create()
    subject.start()
    net.cut(subject)
    process = running_command(subject)
    subject.destroy()
    assert process.wait(60) == -signal.SIGKILL
    assert not subject.directory.exists()
    assert str(subject.directory) not in pathlib.Path("/proc/self/mountinfo").read_text()
    assert str(subject.directory) not in system.run("losetup", "--list")
    assert subject.id not in system.run("ip", "link")
    assert subject.id not in system.run("nft", "list", "ruleset")
    assert subject.id not in system.run("ps", "-eo", "args")
    assert str(subject.directory) not in system.run("ps", "-eo", "args")
    assert not [*pathlib.Path("/sys/fs/cgroup").glob(f"**/{subject.id}")]
    assert [*subject.directory.parent.glob(f"*{subject.directory.name}*")] == []
    subject.destroy()


def test_machine_starts_after_host_reboot(
    make: Make, tmp_path: pathlib.Path, root_image: pathlib.Path
) -> None:
    net = network.Network(tmp_path / "network")
    net.up()
    subject = machine.Machine(
        tmp_path / "m",
        image=root_image,
        name="lost",
        hostname="juju-lost-0",
        network=net,
        address=net.address(0),
    )
    try:
        subject.create()
        subject.start()
        subject.run(["sh", "-c", "echo kept > /root/kept"])
        subject.kill()
        # Remove the mounts and the bridge, as a reboot of the host would.
        system.run("umount", str(subject.directory / "root"))
        system.run("umount", str(subject.directory / "disk"))
        system.run("ip", "link", "delete", net.bridge)
        again = machine.Machine.load(subject.directory)
        assert again.state() is control_group.State.STOPPED
        again.network.up()
        again.start()
        assert again.run(["cat", "/root/kept"]).stdout == "kept\n"
        assert again.run(["ping", "-c1", "-W1", str(net.gateway)]).returncode == 0
    finally:
        subject.destroy()
        net.down()


@pytest.mark.parametrize("delay", [0.0, 0.05, 0.1, 0.2, 0.4])
def test_create_recovers_from_interrupted_create(make: Make, delay: float) -> None:
    subject = make()
    script = textwrap.dedent(f"""
        import pathlib
        from minijuju.machines.container import machine, network
        one = machine.Machine(
            pathlib.Path({str(subject.directory)!r}), image=pathlib.Path({str(subject.image)!r}),
            name="x", hostname="x", address="{subject.address}",
            network=network.Network(pathlib.Path({str(subject.network.directory)!r})),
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
    subject.create()
    subject.start()
    assert subject.run(["hostname"]).stdout.strip() == subject.hostname
    subject.destroy()
    assert subject.directory.name not in {path.name for path in subject.directory.parent.iterdir()}
    assert str(subject.directory) not in pathlib.Path("/proc/self/mountinfo").read_text()
    assert str(subject.directory) not in system.run("losetup", "--list")
