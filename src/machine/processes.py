"""Every process that this charm starts: where, with what environment, path and umask.

Nothing of whoever started us is passed on: a person's directory, PATH, PYTHONPATH, LD_PRELOAD or
ETCDCTL_* would be root's then. No other module starts one.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import pwd
import shutil
import signal
import struct
import subprocess
import sys
import time
from typing import TYPE_CHECKING

import errors

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping, Sequence

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Directories that belong to root: where programs are looked for."""
PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
"""Variables that reach what speaks to a remote, by its settings, and nothing else."""
WORKER = "etcd-worker"
"""A user without any rights, who works on bytes from outside."""
DEVNULL, PIPE, STDOUT = subprocess.DEVNULL, subprocess.PIPE, subprocess.STDOUT
_SETPRIV = ("/usr/bin/setpriv", "--clear-groups", "--no-new-privs")
_AUTOGROUP = pathlib.Path("/proc/self/autogroup")
_TRIES = 10
_SLICE = 5_000_000  # nanoseconds: Linux gives 3 ms at most to a thread that asks for none
_SCHED_SETATTR = {"x86_64": 314, "aarch64": 274}  # system calls: glibc before 2.41 lacks it
_SCHED_ATTR = struct.Struct("=IIQiIQQQ")  # size, policy, flags, nice, priority, three times
_KEEP_POLICY = 8  # of the flags
_UMASK = 0o077
_SHOWN = 0o022  # of another user, whose files we read without being allowed more than anyone
_SOURCES = pathlib.Path(__file__).resolve().parents[1]
_JUJU = ("JUJU_", "CHARM_")


@contextlib.contextmanager
def exit_on_sigterm() -> Generator[None]:
    """Have SIGTERM, by which Juju cancels an action, leave time to clean up; main thread only."""

    def end(*_: object) -> None:
        sys.exit(128 + signal.SIGTERM)

    before = signal.signal(signal.SIGTERM, end)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def which(name: str) -> pathlib.Path | None:
    """Where a program is, None when there is none."""
    found = shutil.which(name, path=PATH)
    return pathlib.Path(found) if found else None


def python(
    module: str, *arguments: str, program: str = sys.executable, sources: pathlib.Path = _SOURCES
) -> list[str]:
    """The command that runs a module of ours, wherever and with whatever environment it is run.

    Args:
        module: its name, `backup.peer_server`.
        arguments: what it finds on its command line.
        program: the Python to run it with.
        sources: the charm's `src`.
    """
    return [program, "-I", str(sources / "launch.py"), module, *arguments]


def charm_python(charm_dir: pathlib.Path, module: str, *arguments: str) -> list[str]:
    """The command by which a service or a person runs a module of the charm."""
    program = str(charm_dir / "venv" / "bin" / "python")
    return with_clean_environment(
        python(module, *arguments, program=program, sources=charm_dir / "src")
    )


def with_clean_environment(command: Sequence[str], **variables: str) -> list[str]:
    """A command for systemd or a person to start, which gets nothing of the environment there.

    Args:
        command: the program and its arguments.
        variables: to add to the few that every process of ours has.
    """
    named = [f"{name}={value}" for name, value in _environment(variables).items()]
    return ["/usr/bin/env", "-i", *named, *command]


def run(
    arguments: Sequence[str],
    timeout: float,
    *,
    environment: Mapping[str, str] | None = None,
    descriptors: Sequence[int] = (),
    outside: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Run a program to its end and keep what it prints, as text.

    Args:
        arguments: the program and its arguments.
        timeout: seconds that it may take.
        environment: variables to add to the few that every process of ours has.
        descriptors: open files that it inherits.
        outside: as for `start`.

    Raises:
        OSError: it cannot be started.
        subprocess.TimeoutExpired: it was ended.
    """
    person = worker_user() if outside else None
    done = subprocess.run(
        _bound(arguments, person),
        stdin=DEVNULL,
        capture_output=True,
        timeout=timeout,
        check=False,
        cwd="/",
        env=_environment(environment),
        umask=_UMASK if person is None else _SHOWN,
        pass_fds=descriptors,
    )
    return subprocess.CompletedProcess(
        done.args, done.returncode, _text(done.stdout), _text(done.stderr)
    )


def run_tool(
    arguments: Sequence[str], timeout: float = 30.0, environment: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """As `run`, for a tool of the system, whatever it answers.

    Raises:
        errors.ToolError: it cannot be started, or takes too long.
    """
    try:
        return run(arguments, timeout, environment=environment)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise errors.ToolError(f"{arguments[0]} could not be run: {error}") from error


def check_output(arguments: Sequence[str], timeout: float = 30.0) -> str:
    """What a tool of the system prints.

    Raises:
        errors.ToolError: as for `completed`, or it fails.
    """
    done = run_tool(arguments, timeout)
    if done.returncode:
        output = done.stdout + done.stderr
        raise errors.ToolError(f"{arguments[0]} {arguments[1]} failed", output)
    return done.stdout


def start(
    arguments: Sequence[str],
    *,
    stdin: int = DEVNULL,
    stdout: int = DEVNULL,
    stderr: int | None = DEVNULL,
    environment: Mapping[str, str] | None = None,
    descriptors: Sequence[int] = (),
    session: bool = False,
    outside: bool = False,
) -> subprocess.Popen[bytes]:
    """Start a program and leave its end to the caller.

    Args:
        arguments: the program and its arguments.
        stdin: a descriptor, `PIPE` or `DEVNULL`.
        stdout: likewise.
        stderr: likewise, or `STDOUT`; None for where ours goes.
        environment: as for `run`.
        descriptors: as for `run`.
        session: it leads a session of its own, to be ended with all that it starts.
        outside: it reads bytes from outside, and needs nothing but what is open for it: it runs as
            `WORKER`.

    Raises:
        OSError: it cannot be started.
    """
    person = worker_user() if outside else None
    return subprocess.Popen(
        _bound(arguments, person),
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        cwd="/",
        env=_environment(environment),
        umask=_UMASK if person is None else _SHOWN,
        pass_fds=descriptors,
        start_new_session=session,
    )


def lower_priority() -> None:
    """Have a nice process, and what it starts from now on, hold up no other one.

    It asks for a long slice, and the session that it leads becomes as nice as it is.
    Where systemd cannot weigh services, as in some containers, Linux may weigh sessions, all
    alike: a process's own niceness then counts within its session alone (sched(7), autogroup).
    """
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    if nice <= 0:
        return
    lengthen_slice()
    if os.getsid(0) != os.getpid():
        return
    with contextlib.suppress(OSError):  # a kernel that weighs none
        for _ in range(_TRIES):
            with contextlib.suppress(BlockingIOError):  # it takes one such word in 0.1 s
                _AUTOGROUP.write_text(str(nice))
                return
            time.sleep(0.1)


def lengthen_slice(thread: int = 0) -> None:
    """Let whoever wakes up interrupt a thread, this one by default, and those that it starts.

    However nice a thread is, it may keep its processor until the next tick, which is longer than
    a write to etcd takes. Only one with a shorter slice goes first at once; their shares stay as
    they are (sched_setattr(2), `sched_runtime`). Linux before 6.12 ignores the wish.
    """
    import ctypes  # no hook needs it

    if call := _SCHED_SETATTR.get(os.uname().machine):
        nice = os.getpriority(os.PRIO_PROCESS, thread)
        wish = _SCHED_ATTR.pack(_SCHED_ATTR.size, 0, _KEEP_POLICY, nice, 0, _SLICE, 0, 0)
        ctypes.CDLL(None).syscall(call, thread, wish, 0)


def kill_session(process: subprocess.Popen[bytes], patience: float = 0.5) -> None:
    """End one that leads a session, with all that it started.

    Args:
        process: as `start` gave it.
        patience: seconds that it has to end by itself.
    """
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(patience)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def hook_tool(arguments: Sequence[str], timeout: float) -> subprocess.CompletedProcess[str]:
    """Run a hook tool, which is found by the PATH and asked by the variables that Juju set.

    Raises:
        OSError: it cannot be started.
        subprocess.TimeoutExpired: it was ended.
    """
    environment = {name: value for name, value in os.environ.items() if name.startswith(_JUJU)}
    environment["PATH"] = os.environ.get("PATH", PATH)
    return run(arguments, timeout, environment=environment)


def proxies() -> tuple[tuple[str, str], ...]:
    """The model's proxies, as Juju tells a hook of them; ways to a remote, and to nothing else.

    What cannot stand in an environment is left out.
    """
    told = (
        (name, os.environ.get(f"JUJU_CHARM_{name}") or os.environ.get(name)) for name in PROXIES
    )
    return tuple((name, value) for name, value in told if value and value.isprintable())


def _environment(more: Mapping[str, str] | None) -> dict[str, str]:
    return {"PATH": PATH, "LANG": "C.UTF-8", **(more or {})}


def worker_user() -> pwd.struct_passwd | None:
    """Who works on bytes from outside; None for us: without root, or before the install."""
    try:
        return None if os.geteuid() else pwd.getpwnam(WORKER)
    except KeyError:
        return None


def _bound(arguments: Sequence[str], person: pwd.struct_passwd | None) -> list[str]:
    """The command, for another user as one that no program on the disk makes more of.

    Python would fork to change the user itself, and what gRPC does then crashes one in fifty.
    """
    if person is None:
        return list(arguments)
    return [*_SETPRIV, f"--reuid={person.pw_uid}", f"--regid={person.pw_gid}", "--", *arguments]


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
