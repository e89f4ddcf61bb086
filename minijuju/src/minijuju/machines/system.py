"""Check the host's prerequisites, run commands on it, and lock files."""

import collections
import contextlib
import fcntl
import os
import pathlib
import platform
import shutil
import subprocess
import time
lazy from collections.abc import Callable, Generator, Mapping, Sequence

TOOLS = {
    "systemd-nspawn": "systemd-container",
    "mmdebstrap": "mmdebstrap",
    "nft": "nftables",
    "ip": "iproute2",
    "bridge": "iproute2",
    "dpkg-scanpackages": "dpkg-dev",
    "mkfs.ext4": "e2fsprogs",
    "unshare": "util-linux",
    "losetup": "mount",
}
"""The tools that minijuju runs, and the Debian or Ubuntu package that provides each."""

INOTIFY_INSTANCES = 2048
"""The inotify limit to set. Each machine uses about 8 instances, and the default limit is 128."""

_PAUSE = 0.01  # Seconds between two checks in `wait`.
_SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Error(Exception):
    """An operation on the host failed. The message is meant for the user."""


class Unsupported(Error):
    """This host cannot run machines. The message says why."""


class CommandError(Error):
    """A command failed.

    Attributes:
        output: the last 20 lines of the command's output.
    """

    def __init__(self, argv: Sequence[str], reason: str, output: str):
        self.output = "\n".join(output.strip().splitlines()[-20:])
        tail = f": {self.output}" if self.output else ""
        super().__init__(f"{pathlib.Path(argv[0]).name} {reason}{tail}")


def environment(extra: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the current environment with the sbin directories on PATH, plus `extra`."""
    env = dict(os.environ)
    env["PATH"] = f"{env['PATH']}:{_SEARCH_PATH}" if env.get("PATH") else _SEARCH_PATH
    env["LC_ALL"] = "C.UTF-8"
    env.update(extra or {})
    return env


def run(
    *argv: str | os.PathLike[str],
    timeout: float = 30,
    accept: Sequence[int] = (0,),
    stdin: str = "",
    env: Mapping[str, str] | None = None,
    cwd: pathlib.Path | None = None,
    log: pathlib.Path | None = None,
) -> str:
    """Run a command on the host, and return its stdout.

    Args:
        argv: the command and its arguments.
        timeout: seconds until the command is killed.
        accept: the exit codes that mean success.
        stdin: text for the command's stdin.
        env: variables to add to the environment.
        cwd: the working directory.
        log: a file to append stdout and stderr to. The return value is then "".

    Raises:
        CommandError: the command failed, timed out or does not exist.
    """
    words = [os.fspath(word) for word in argv]
    with contextlib.ExitStack() as stack:
        out = stack.enter_context(log.open("ab")) if log else subprocess.PIPE
        try:
            done = subprocess.run(
                words,
                input=stdin.encode(),
                stdout=out,
                stderr=subprocess.STDOUT if log else subprocess.PIPE,
                timeout=timeout,
                env=environment(env),
                cwd=cwd,
                check=False,
            )
        except FileNotFoundError:
            raise CommandError(words, "is not installed", "") from None
        except PermissionError:  # also if the command is missing and PATH has a closed folder
            raise CommandError(words, "is not installed, or may not be run", "") from None
        except subprocess.TimeoutExpired:
            raise CommandError(words, f"timed out after {timeout:g} s", _tail(log)) from None
    if done.returncode not in accept:
        output = _tail(log) if log else (done.stderr or done.stdout).decode(errors="replace")
        raise CommandError(words, f"exited with code {done.returncode}", output)
    return "" if log else done.stdout.decode(errors="replace")


def _tail(log: pathlib.Path | None) -> str:
    if not log:
        return ""
    with log.open(errors="replace") as lines:
        return "".join(collections.deque(lines, maxlen=20))


def os_release() -> dict[str, str]:
    """Return the host's `os-release` as a dictionary, or {} if it has none."""
    try:
        return platform.freedesktop_os_release()
    except OSError:
        return {}


def check_host() -> None:
    """Raise `Unsupported` unless the kernel lets root start machines."""
    if reason := run("sh", pathlib.Path(__file__).with_name("check_host.sh"), accept=(0, 1)):
        raise Unsupported(reason.strip())


def require(*, install: bool = True) -> None:
    """Check that this host can run machines. With `install`, install any missing tools.

    Raises:
        Unsupported: the host cannot run machines.
    """
    if os.geteuid():
        raise Unsupported(
            "minijuju starts real machines and needs root: run it as root or with sudo."
        )
    release = os_release()
    family = {release.get("ID", ""), *release.get("ID_LIKE", "").split()}
    if not family & {"debian", "ubuntu"} or os.uname().sysname != "Linux":
        name = release.get("PRETTY_NAME", os.uname().sysname)
        raise Unsupported(f"minijuju needs Debian 12, Debian 13 or Ubuntu, but this is {name}.")
    check_host()
    missing = sorted({TOOLS[tool] for tool in TOOLS if not _which(tool)})
    if missing and install:
        with contextlib.suppress(CommandError):
            _install(missing)
        missing = sorted({TOOLS[tool] for tool in TOOLS if not _which(tool)})
    if missing:
        raise Unsupported(f"Required tools are missing. Run: apt-get install {' '.join(missing)}")
    _raise_limit("fs/inotify/max_user_instances", INOTIFY_INSTANCES)


def _which(tool: str) -> str | None:
    return shutil.which(tool, path=environment()["PATH"])


def _install(packages: Sequence[str]) -> None:
    # NEEDRESTART_SUSPEND keeps Ubuntu's needrestart from restarting the host's services.
    env = {"DEBIAN_FRONTEND": "noninteractive", "NEEDRESTART_SUSPEND": "1"}
    command = ("apt-get", "install", "-y", "-q", "--no-install-recommends", *packages)
    try:
        run(*command, timeout=600, env=env)
    except CommandError:
        run("apt-get", "update", "-q", timeout=300, env=env)
        run(*command, timeout=600, env=env)


def _raise_limit(name: str, value: int) -> None:
    path = pathlib.Path("/proc/sys", name)
    with contextlib.suppress(OSError):
        if int(path.read_text()) < value:
            path.write_text(str(value))


def write(root: pathlib.Path, name: str, text: str, mode: int = 0o644) -> None:
    """Write the file `name` under `root`, creating its parent directories."""
    file = root / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    file.chmod(mode)


def wait(condition: Callable[[], bool], timeout: float) -> None:
    """Poll until `condition()` is true. This is meant for waits of a few seconds at most.

    Raises:
        TimeoutError: the condition is still false after `timeout` seconds.
    """
    end = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > end:
            raise TimeoutError
        time.sleep(_PAUSE)


@contextlib.contextmanager
def locked(path: pathlib.Path, *, blocking: bool = True) -> Generator[None]:
    """Hold an exclusive lock on `path`, creating it if necessary. A crash releases the lock.

    Raises:
        BlockingIOError: another process holds the lock, and `blocking` is false.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    while True:
        with path.open("a") as handle:
            fcntl.flock(handle, fcntl.LOCK_EX | (0 if blocking else fcntl.LOCK_NB))
            # The previous holder of the lock may have deleted the file that we opened. In that
            # case, open `path` again and lock the new file.
            if _is_same_file(handle.fileno(), path):
                yield
                return


def _is_same_file(descriptor: int, path: pathlib.Path) -> bool:
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False


def architecture() -> str:
    """Return the host's architecture, as Juju names it."""
    machine = platform.machine()
    names = {"x86_64": "amd64", "aarch64": "arm64", "ppc64le": "ppc64el"}
    return names.get(machine, machine)
