"""Start subprocesses with a fixed directory, environment, PATH and umask.

Nothing is inherited from the caller. Otherwise a user's working directory, PATH, PYTHONPATH,
LD_PRELOAD or ETCDCTL_* would affect programs that run as root. No other module starts a process.
Each program is started by its absolute path.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import pathlib
import pwd
import shutil
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Generator, Mapping, Sequence

import errors

MALLOC_SETTINGS = {"MALLOC_ARENA_MAX": "1", "MALLOC_TRIM_THRESHOLD_": "131072"}
"""Make malloc return freed memory to the kernel, instead of keeping a pool for each thread."""
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The directories that are searched for programs. Only root can write to them."""
PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
"""The proxy variables. Only programs that connect to a backup remote receive them."""
WORKER = "etcd-worker"
"""An unprivileged user for processing untrusted input."""
DEVNULL = subprocess.DEVNULL
PIPE = subprocess.PIPE
STDOUT = subprocess.STDOUT
_SETPRIV = ("/usr/bin/setpriv", "--clear-groups", "--no-new-privs")
_PR_SET_PDEATHSIG = 1
_AUTOGROUP = pathlib.Path("/proc/self/autogroup")
_AUTOGROUP_ATTEMPTS = 10
_TIME_SLICE = 5_000_000  # nanoseconds; Linux's default is at most 3 ms
_SCHED_SETATTR = {"x86_64": 314, "aarch64": 274}  # syscall numbers; no wrapper before glibc 2.41
_SCHED_ATTR = struct.Struct("=IIQiIQQQ")  # size, policy, flags, nice, priority, three durations
_KEEP_POLICY = 8  # SCHED_FLAG_KEEP_POLICY
_UMASK = 0o077
# Files that the unprivileged `WORKER` user creates must be world-readable, because root may lack
# the capability to read another user's private files.
_WORKER_UMASK = 0o022
_SOURCES = pathlib.Path(__file__).resolve().parents[1]
_HOOK_VARIABLE_PREFIXES = ("JUJU_", "CHARM_")


@contextlib.contextmanager
def exit_on_sigterm() -> Generator[None]:
    """Turn SIGTERM into `SystemExit`, so that a cancelled action cleans up. Main thread only."""

    def end(*_: object) -> None:
        sys.exit(128 + signal.SIGTERM)

    before = signal.signal(signal.SIGTERM, end)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)


def which(name: str) -> pathlib.Path | None:
    """Return the path of a program, or None if it is not installed."""
    found = shutil.which(name, path=PATH)
    return pathlib.Path(found) if found else None


def python(
    module: str, *arguments: str, program: str = sys.executable, sources: pathlib.Path = _SOURCES
) -> list[str]:
    """Return a command that runs one of the charm's modules from any directory and environment.

    `module` is a dotted name, such as `backup.worker`. `program` is the Python interpreter, and
    `sources` the charm's `src` directory.
    """
    return [program, "-I", str(sources / "launch.py"), module, *arguments]


def charm_python(
    charm_dir: pathlib.Path, module: str, *arguments: str, **variables: str
) -> list[str]:
    """Return a command that runs a charm module with the charm's Python and a clean environment.

    The command is meant for a systemd service or an operator. `variables` are added to its
    environment.
    """
    program = str(charm_dir / "venv" / "bin" / "python")
    return with_clean_environment(
        python(module, *arguments, program=program, sources=charm_dir / "src"), **variables
    )


def with_clean_environment(command: Sequence[str], **variables: str) -> list[str]:
    """Wrap a command so that it inherits no environment from systemd or from a user's shell.

    It gets only PATH, LANG and `variables`.
    """
    assignments = [f"{name}={value}" for name, value in _environment(variables).items()]
    return ["/usr/bin/env", "-i", *assignments, *command]


def run(
    arguments: Sequence[str],
    timeout: float,
    *,
    environment: Mapping[str, str] | None = None,
    descriptors: Sequence[int] = (),
    unprivileged: bool = False,
) -> subprocess.CompletedProcess[str]:
    """Run a program to completion, and capture its output as text.

    `timeout` is in seconds. `environment` is set in addition to PATH and LANG. The program
    inherits `descriptors`. With `unprivileged`, it runs as the user `WORKER`; see `start`.

    Raises:
        OSError: the program cannot be started.
        subprocess.TimeoutExpired: it timed out and was killed.
    """
    user = worker_user() if unprivileged else None
    result = subprocess.run(
        _as_user(_resolve_program(arguments, environment), user),
        stdin=DEVNULL,
        capture_output=True,
        timeout=timeout,
        check=False,
        cwd="/",
        env=_environment(environment),
        umask=_UMASK if user is None else _WORKER_UMASK,
        pass_fds=descriptors,
    )
    return subprocess.CompletedProcess(
        result.args, result.returncode, _text(result.stdout), _text(result.stderr)
    )


def run_tool(
    arguments: Sequence[str], timeout: float = 30.0, environment: Mapping[str, str] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run a system tool and return the result, whatever its exit code.

    Raises:
        errors.ToolError: the tool cannot be started, or timed out.
    """
    try:
        return run(arguments, timeout, environment=environment)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise errors.ToolError(f"{arguments[0]} could not be run: {error}") from error


def check_output(arguments: Sequence[str], timeout: float = 30.0) -> str:
    """Run a system tool and return its standard output.

    Raises:
        errors.ToolError: the tool cannot be started, timed out or failed.
    """
    result = run_tool(arguments, timeout)
    if result.returncode:
        output = result.stdout + result.stderr
        raise errors.ToolError(f"{arguments[0]} {arguments[1]} failed", output)
    return result.stdout


def start(
    arguments: Sequence[str],
    *,
    stdin: int = DEVNULL,
    stdout: int = DEVNULL,
    stderr: int | None = DEVNULL,
    environment: Mapping[str, str] | None = None,
    descriptors: Sequence[int] = (),
    session: bool = False,
    unprivileged: bool = False,
) -> subprocess.Popen[bytes]:
    """Start a program. The caller must wait for it or stop it.

    Args:
        arguments: the program and its arguments.
        stdin: a descriptor, `PIPE` or `DEVNULL`.
        stdout: a descriptor, `PIPE` or `DEVNULL`.
        stderr: a descriptor, `PIPE`, `DEVNULL`, `STDOUT`, or None to share this process's stderr.
        environment: variables to set in addition to PATH and LANG.
        descriptors: the file descriptors that the program inherits.
        session: start a new session, so that `kill_session` also kills the program's children.
        unprivileged: run as `WORKER`. Use this for a program that reads untrusted input and needs
            only the descriptors that it is given.

    Raises:
        OSError: the program cannot be started.
    """
    user = worker_user() if unprivileged else None
    return subprocess.Popen(
        _as_user(_resolve_program(arguments, environment), user),
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        cwd="/",
        env=_environment(environment),
        umask=_UMASK if user is None else _WORKER_UMASK,
        pass_fds=descriptors,
        start_new_session=session,
    )


def switch_interpreter(program: pathlib.Path, variables: Mapping[str, str]) -> None:
    """Run this process again with another Python. It keeps its environment, plus `variables`."""
    # Python finds its virtual environment through its first argument.
    arguments = [sys.executable, *sys.orig_argv[1:]]
    os.execve(program, arguments, {**os.environ, **variables})  # noqa: S606


def lower_priority() -> None:
    """Keep this process and its future children from delaying other processes.

    This does nothing unless the process already has a positive nice value. It then makes the
    process easier to preempt (see `lengthen_slice`). If the process leads a session, it also
    applies its nice value to the whole session.

    The session needs the nice value where systemd cannot weight services, as in some containers.
    Linux may then share the CPU equally between sessions, and a process's nice value counts only
    within its own session (see autogroup in sched(7)).
    """
    nice = os.getpriority(os.PRIO_PROCESS, 0)
    if nice <= 0:
        return
    lengthen_slice()
    if os.getsid(0) != os.getpid():
        return
    with contextlib.suppress(OSError):  # The kernel may have no autogroups.
        for _ in range(_AUTOGROUP_ATTEMPTS):
            with contextlib.suppress(BlockingIOError):  # The kernel accepts one write per 0.1 s.
                _AUTOGROUP.write_text(str(nice))
                return
            time.sleep(0.1)


def lengthen_slice(thread: int = 0) -> None:
    """Give a thread a long time slice, so that other threads can preempt it as soon as they wake.

    Whatever its nice value, a running thread can keep the CPU until the next scheduler tick. That
    is longer than a write to etcd takes. A waking thread preempts the running thread at once only
    if the waking thread has the shorter time slice.

    Future children inherit the time slice. CPU shares are not affected (`sched_runtime` in
    sched_setattr(2)). Linux before 6.12 ignores the request.

    Args:
        thread: the thread's ID, or 0 for the calling thread.
    """
    if call := _SCHED_SETATTR.get(os.uname().machine):
        nice = os.getpriority(os.PRIO_PROCESS, thread)
        attributes = _SCHED_ATTR.pack(
            _SCHED_ATTR.size, 0, _KEEP_POLICY, nice, 0, _TIME_SLICE, 0, 0
        )
        ctypes.CDLL(None).syscall(call, thread, attributes, 0)


def die_with_parent() -> None:
    """Have Linux kill this process when the thread that started it ends."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL))


def kill_session(process: subprocess.Popen[bytes], grace: float = 0.5) -> None:
    """Kill a process that was started in its own session, together with its children.

    The process first gets `grace` seconds to exit by itself.
    """
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(grace)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def hook_tool(arguments: Sequence[str], timeout: float) -> subprocess.CompletedProcess[str]:
    """Run a hook tool with the PATH and the variables that Juju set for this hook."""
    environment = {
        name: value
        for name, value in os.environ.items()
        if name.startswith(_HOOK_VARIABLE_PREFIXES)
    }
    environment["PATH"] = os.environ.get("PATH", PATH)
    return run(arguments, timeout, environment=environment)


def proxies() -> tuple[tuple[str, str], ...]:
    """Return the Juju model's proxy settings. Use them only to reach remote backup storage.

    The settings come from the hook's environment. Values with unprintable characters are omitted.
    """
    settings = (
        (name, os.environ.get(f"JUJU_CHARM_{name}") or os.environ.get(name)) for name in PROXIES
    )
    return tuple((name, value) for name, value in settings if value and value.isprintable())


def _environment(more: Mapping[str, str] | None) -> dict[str, str]:
    return {"PATH": PATH, "LANG": "C.UTF-8", **(more or {})}


def _resolve_program(arguments: Sequence[str], environment: Mapping[str, str] | None) -> list[str]:
    """Return a command with the absolute path of its program, looked up on the child's PATH.

    Raises:
        FileNotFoundError: the program is not on that PATH, or has a relative path.
    """
    name, *rest = arguments
    program = shutil.which(name, path=_environment(environment)["PATH"]) or name
    if not os.path.isabs(program):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name)
    return [program, *rest]


def worker_user() -> pwd.struct_passwd | None:
    """Return the unprivileged user (`WORKER`) that runs programs which read untrusted input.

    Return None if this process is not root, or if the user does not exist.
    """
    try:
        return None if os.geteuid() else pwd.getpwnam(WORKER)
    except KeyError:
        return None


def _as_user(arguments: Sequence[str], user: pwd.struct_passwd | None) -> list[str]:
    """Wrap a command so that it runs as `user` and cannot gain privileges through setuid programs.

    The `user=` argument of `subprocess` is avoided because it needs a full fork. gRPC's fork
    handlers then crash about one child in fifty.
    """
    if user is None:
        return list(arguments)
    return [*_SETPRIV, f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--", *arguments]


def _text(data: bytes) -> str:
    return data.decode(errors="replace")
