"""No subprocess inherits its directory, PATH, environment or umask from the caller."""

from __future__ import annotations

import ast
import contextlib
import os
import pathlib
import subprocess
import sys
import time

import pytest

from backup import worker
from backup.restore import peer_transfer
from etcd.release import install
from hook.lifecycle import admin_command, removal
from hook.lifecycle.admin_command import AdminConfig
from keeper import systemd_unit
from machine import juju_exec, processes, systemd, users

ROOT = pathlib.Path(__file__).resolve().parents[3]
TYPES = {"CompletedProcess", "Popen", "SubprocessError", "CalledProcessError", "TimeoutExpired"}
STARTERS = ("system", "popen", "exec", "spawn", "posix_spawn", "fork", "startfile")


def process_starts(tree: ast.AST) -> list[str]:
    """Return the calls and imports with which a module could start a process directly."""
    found = []
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom) and node.module in ("subprocess", "pty", "asyncio"):
            found.append(f"from {node.module} import")
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            of, name = node.func.value, node.func.attr
            if isinstance(of, ast.Name) and of.id == "os" and name.startswith(STARTERS):
                found.append(f"os.{name}")
        if isinstance(node, ast.Attribute) and ast.unparse(node.value) == "subprocess":
            found += [f"subprocess.{node.attr}"] if node.attr not in TYPES else []
        if isinstance(node, ast.Call) and ast.unparse(node.func) == "subprocess.Popen":
            found.append("subprocess.Popen()")
    return found


@pytest.mark.parametrize(
    "text",
    [
        "import subprocess\nsubprocess.run(['x'])",
        "import subprocess\nsubprocess.Popen(['x'])",
        "from subprocess import run",
        "import os\nos.system('x')",
        "import os\nos.execvp('x', [])",
    ],
)
def test_process_starts_are_detected(text):
    assert process_starts(ast.parse(text))


def test_only_one_module_starts_processes():
    found = {
        str(path.relative_to(ROOT)): names
        for path in sorted((ROOT / "src").rglob("*.py"))
        if (names := process_starts(ast.parse(path.read_text())))
    }
    assert list(found) == ["src/machine/processes.py"], found


@pytest.fixture
def trap_marker(tmp_path, monkeypatch):
    """Point the working directory and the environment at fake programs and modules.

    Yield the path of a file that exists only if one of the fakes has run.
    """
    folder, mark = tmp_path / "shared", tmp_path / "mark"
    folder.mkdir()
    trap = f"open({str(mark)!r}, 'a').write(__file__ + chr(10))\nraise SystemExit(3)\n"
    for name in ("dataclasses", "json", "machine", "backup", "runpy", "sitecustomize"):
        (folder / f"{name}.py").write_text(trap)
    for name in ("python", "python3", "env", "rclone", "systemctl", "systemd-run", "true", "sh"):
        (folder / name).write_text(f"#!/bin/sh\necho $0 >> {mark}\n")
        (folder / name).chmod(0o755)
    monkeypatch.chdir(folder)
    monkeypatch.setattr(processes, "PATH", "/usr/bin:/bin")
    for name in ("PATH", "PYTHONPATH", "PYTHONUSERBASE", "TMPDIR", "HOME"):
        monkeypatch.setenv(name, str(folder))
    for name in ("ETCD_NAME", "ETCDCTL_ENDPOINTS", "RCLONE_CONFIG", "HTTPS_PROXY", "https_proxy"):
        monkeypatch.setenv(name, "poison")
    monkeypatch.setenv("PYTHONSTARTUP", str(folder / "json.py"))
    monkeypatch.setenv("BASH_ENV", str(folder / "sh"))
    before = os.umask(0)
    yield mark
    os.umask(before)


def test_run_inherits_nothing_from_the_caller(trap_marker):
    shell = "/usr/bin/env; pwd; umask; true"
    done = processes.run(["/bin/sh", "-c", shell], 10, environment={"ADDED": "1"})
    *variables, at, umask = done.stdout.splitlines()
    shell_variables = ("PWD=", "_=", "SHLVL=", "OLDPWD=")
    passed = sorted(each for each in variables if not each.startswith(shell_variables))
    assert passed == ["ADDED=1", "LANG=C.UTF-8", "PATH=/usr/bin:/bin"]
    assert (at, umask) == ("/", "0077")
    assert not trap_marker.exists()


def test_programs_start_by_absolute_path(trap_marker):
    assert processes.run(["true"], 10).args == ["/usr/bin/true"]
    with processes.start(["true"]) as process:
        assert process.args == ["/usr/bin/true"]
    for name in ("no-such-program", "./true", "bin/true"):
        with pytest.raises(FileNotFoundError):
            processes.run([name], 10)
    assert not trap_marker.exists()


def test_hook_tool_is_found_on_the_path_of_the_hook(trap_marker):
    assert processes.hook_tool(["true"], 10).args == [f"{os.environ['PATH']}/true"]


def test_backup_worker_ignores_caller_modules(trap_marker):
    assert worker._run(os.getcwd, 30) == "/" and not trap_marker.exists()


def test_peer_transfer_ignores_caller_modules(trap_marker):
    served = peer_transfer.Share(
        pathlib.Path("/no"), "a", "127.0.0.1", 0, *[pathlib.Path("/no")] * 3
    )
    done = subprocess.run(served.argv(), capture_output=True, text=True, check=False)
    assert "FileNotFoundError" in done.stderr and not trap_marker.exists()


def test_etcd_admin_ignores_caller_modules(trap_marker, tmp_path, monkeypatch):
    charm = tmp_path / "charm"
    charm.mkdir()
    for name, target in (("src", "src"), ("lib", "lib")):
        (charm / name).symlink_to(ROOT / target)
    (charm / "venv").symlink_to(pathlib.Path(sys.prefix))
    monkeypatch.setattr(admin_command, "COMMAND", tmp_path / "etcd-admin")
    monkeypatch.setattr(admin_command.CONFIG_FILE, "path", tmp_path / "etc" / "admin.json")
    admin_command.ensure(charm, AdminConfig(()))
    done = subprocess.run(
        [str(tmp_path / "etcd-admin"), "backup", "list"],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    assert done.stderr.startswith("etcd-admin: "), done.stderr
    assert not trap_marker.exists(), trap_marker.read_text()


@pytest.mark.parametrize("sudo_env", [{}, {"SUDO_USER": "alice $(touch x) -i"}])
def test_etcd_admin_inherits_only_sudo_user(tmp_path, monkeypatch, sudo_env):
    (tmp_path / "venv" / "bin").mkdir(parents=True)
    python = tmp_path / "venv" / "bin" / "python"
    python.write_text("#!/bin/sh\nexec /usr/bin/env\n")
    python.chmod(0o755)
    monkeypatch.setattr(admin_command, "COMMAND", tmp_path / "etcd-admin")
    monkeypatch.setattr(admin_command.CONFIG_FILE, "path", tmp_path / "etc" / "admin.json")
    admin_command.ensure(tmp_path, AdminConfig(()))
    given = {"HTTPS_PROXY": "http://a proxy:1/$(touch x)", "NO_PROXY": "", "ETCDCTL_USER": "x"}
    given |= sudo_env  # etcd-admin records this user when it pins a backup.
    done = subprocess.run(
        [str(tmp_path / "etcd-admin")], env=given, capture_output=True, text=True, check=True
    )
    shell_variables = ("PWD=", "_=", "SHLVL=", "OLDPWD=")
    passed = sorted(x for x in done.stdout.splitlines() if not x.startswith(shell_variables))
    output = [f"{name}={value}" for name, value in sudo_env.items()]
    assert passed == ["LANG=C.UTF-8", f"PATH={processes.PATH}", *output]


def test_services_run_isolated_python(tmp_path):
    command = processes.charm_python(tmp_path, "keeper")
    environment, own = command[:4], command[4:]
    assert environment == ["/usr/bin/env", "-i", f"PATH={processes.PATH}", "LANG=C.UTF-8"]
    assert own == [f"{tmp_path}/venv/bin/python", "-I", f"{tmp_path}/src/launch.py", "keeper"]


def test_systemd_units_clear_their_environment(tmp_path, monkeypatch):
    """Each program starts through `env -i`, so systemd's `DefaultEnvironment=` has no effect."""
    texts = {}

    def ensure(units: dict[str, str]) -> bool:
        texts.update({name: text for name, text in units.items() if name.endswith(".service")})
        return False

    monkeypatch.setattr(systemd, "ensure_services", ensure)
    juju_exec.ensure_trigger_units("etcd/0", tmp_path)
    removal.ensure_services(tmp_path, "etcd/0")
    texts["keeper"] = systemd_unit.unit_text(tmp_path, 1 << 20, str(tmp_path / "backup"))
    ran = []
    for name in ("check_output", "run_tool"):
        monkeypatch.setattr(processes, name, lambda command, *_: ran.append(list(command)))
    juju_exec.schedule_hook(1, "etcd/0")
    monkeypatch.setattr(users, "ensure_user", lambda *_: None)
    monkeypatch.setattr(install._BEGUN, "path", tmp_path / "begun")
    install.begin_install(None, tmp_path)
    done = subprocess.CompletedProcess([], 0, "", "")
    monkeypatch.setattr(processes, "run", lambda command, *_: ran.append(list(command)) or done)
    peer_transfer.Share(
        pathlib.Path("/no"), "a", "127.0.0.1", 0, *[pathlib.Path("/no")] * 3
    ).start()
    starts = [
        line.partition("=")[2].removeprefix("-")
        for text in texts.values()
        for line in text.splitlines()
        if line.startswith(("ExecStart=", "ExecCondition="))
    ]
    starts += [
        " ".join(word for word in command[1:] if not word.startswith("-"))
        for command in ran
        if command[0] == "systemd-run"
    ]
    assert len(starts) == 9 + len(list(removal.cleanup_commands()))
    for start in starts:
        assert start.startswith(("/usr/bin/env -i ", "/usr/bin/env PATH=")), start
    for name in ("LD_PRELOAD", "LD_LIBRARY_PATH"):
        assert all(name in text for text in texts.values())


def test_kill_session_kills_orphaned_children() -> None:
    """A killed archiver would otherwise leave behind an rclone that has the remote's keys."""
    leader = processes.start(
        ["/bin/sh", "-c", "sleep 60 & echo $!; wait"], stdout=processes.PIPE, session=True
    )
    assert leader.stdout
    with leader.stdout as output:
        left = pathlib.Path("/proc", output.readline().decode().strip())
    leader.kill()
    leader.wait()
    assert left.exists()
    processes.kill_session(leader)
    deadline = time.monotonic() + 10
    while left.exists() and "(zombie)" not in (left / "status").read_text():
        assert time.monotonic() < deadline
        time.sleep(0.01)


@pytest.mark.skipif(not processes._AUTOGROUP.exists(), reason="this kernel has no autogroups")
@pytest.mark.parametrize("leads", [True, False])
def test_lower_priority_renices_own_session(leads):
    """Each process gets a new session, because the test run's own session may be niced already."""
    nice = min(os.getpriority(os.PRIO_PROCESS, 0) + 3, 19)
    script = (
        "import os, sys; from machine import processes as p; os.nice(3); sys.stdin.read(); "
        "p.lower_priority(); print(p._AUTOGROUP.read_text())"
    )
    drop_privileges = ["setpriv", "--bounding-set=-sys_admin"] * (os.geteuid() == 0)
    leader = [] if leads else ["sh", "-c", '"$@"; exit', "sh"]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    command = [*leader, *drop_privileges, sys.executable, "-c", script]
    with contextlib.ExitStack() as stack:
        children = [
            stack.enter_context(
                subprocess.Popen(command, cwd=ROOT / "src", start_new_session=True, **pipes)
            )
            for _ in range(3)
        ]
        for each in children:
            each.stdin.close()
        output = {each.stdout.read().split()[-1] for each in children}
    assert output == {str(nice if leads else 0)}


def _has_custom_slices() -> bool:
    """Return whether this kernel lets a thread request a time slice, and reports the slice."""
    sched = pathlib.Path("/proc/self/sched")
    release = tuple(map(int, os.uname().release.split(".")[:2]))
    return release >= (6, 12) and sched.exists() and "se.slice" in sched.read_text()


@pytest.mark.skipif(
    not _has_custom_slices(), reason="this kernel gives all threads the same slice"
)
def test_lower_priority_lengthens_time_slice_of_child():
    script = (
        "import os; from machine import processes as p; os.nice(3); "
        "show = 'grep se.slice /proc/self/sched; nice'; "
        "os.system(show); p.lower_priority(); os.system(show)"
    )
    output = subprocess.check_output([sys.executable, "-c", script], cwd=ROOT / "src", text=True)
    before, nice, after, nice_after = (int(line.split()[-1]) for line in output.splitlines())
    assert after > before and nice_after == nice
