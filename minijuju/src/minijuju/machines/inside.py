"""A standalone program that starts machines and enters their namespaces.

A process can only change its namespaces while it has a single thread, and the controller has many.
So the controller never imports this file, but runs it by path with `python -I -S`. It must use
only the standard library. Running machines remember its path, so do not move it.

    inside.py launch DIRECTORY                  exec systemd-nspawn for the machine in DIRECTORY
    inside.py exec PID CGROUP USER CWD -- COMMAND...
    inside.py attach PID SOURCE TARGET MODE     bind-mount a host directory; MODE is rw or ro
    inside.py detach PID TARGET MODE            MODE is now or lazy

PID is the host PID of the machine's init process.
"""

# This program starts for every hook, and each import costs milliseconds. `signal` would be the
# slowest import, so use `_signal`, the built-in C module that it wraps.
import _signal as signal  # pyright: ignore[reportMissingImports]
import ctypes
import os
import resource
import sys

_NAMESPACES = {
    "cgroup": 0x02000000,
    "ipc": 0x08000000,
    "uts": 0x04000000,
    "net": 0x40000000,
    "pid": 0x20000000,
    "mnt": 0x00020000,
}
_SYS_OPEN_TREE = 428  # These numbers are the same on every architecture.
_SYS_MOVE_MOUNT = 429
_SYS_MOUNT_SETATTR = 442
_OPEN_TREE_CLONE = 1
_AT_RECURSIVE = 0x8000
_AT_EMPTY_PATH = 0x1000
_MOVE_MOUNT_F_EMPTY_PATH = 4
_MOUNT_ATTR_RDONLY = 1
_MNT_DETACH = 2
_PR_SET_PDEATHSIG = 1
_PR_CAPBSET_DROP = 24
_DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_ORPHANED = signal.SIGRTMIN
_FORWARDED = (signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH)

_libc = ctypes.CDLL(None, use_errno=True)


def _check(answer: int, what: str) -> int:
    if answer < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
    return answer


def _enter(init_pid: int, names: tuple[str, ...]) -> int:
    """Enter the named namespaces of a machine, and return a descriptor of its root directory."""
    root = os.open(f"/proc/{init_pid}/root", os.O_PATH | os.O_DIRECTORY)
    handles = [(name, os.open(f"/proc/{init_pid}/ns/{name}", os.O_RDONLY)) for name in names]
    for name, handle in handles:
        _check(_libc.setns(handle, _NAMESPACES[name]), f"enter {name} namespace")
        os.close(handle)
    return root


def _change_root(root: int) -> None:
    os.fchdir(root)
    os.chroot(".")
    os.chdir("/")
    os.close(root)


# -- The launch command


def launch(directory: str) -> None:
    """Replace this process with systemd-nspawn. The caller provides a new mount namespace."""
    import json  # Imported here to keep the other commands fast.

    with open(os.path.join(directory, "machine.json")) as handle:
        spec = json.load(handle)
    attached = [attachment["source"] for attachment in spec["attachments"]]
    _unmount_other_machines([directory, *attached])
    group = os.path.join(spec["cgroup"], "machine")
    _make_group(group)
    with open(os.path.join(group, "cgroup.procs"), "w") as handle:
        handle.write(str(os.getpid()))
    if not os.path.exists("/sys/fs/cgroup/cgroup.controllers"):
        # The host uses cgroup v1, so mount cgroup v2 over it for systemd-nspawn. The mount hides
        # the path of our control group. That is harmless, as we have already joined the group.
        code = _libc.mount(b"cgroup2", b"/sys/fs/cgroup", b"cgroup2", 0, None)
        _check(code, "mount cgroup2")
    argv = [
        "systemd-nspawn",
        "--quiet",
        "--boot",
        "--register=no",
        "--keep-unit",
        "--settings=no",
        "--link-journal=no",
        "--resolv-conf=off",
        "--timezone=off",
        "--console=read-only",
        # Services need these capabilities to set resource limits as they do on a real machine.
        "--capability=CAP_IPC_LOCK,CAP_SYS_RESOURCE",
        f"--machine={spec['id']}",
        f"--uuid={spec['machine_id']}",
        f"--hostname={spec['hostname']}",
        f"--directory={os.path.join(directory, 'root')}",
        f"--network-bridge={spec['bridge']}",
        f"--bind={_escape(os.path.join(directory, 'run'))}:/var/lib/minijuju",
    ]
    if os.path.exists("/dev/fuse"):
        argv.append("--bind=/dev/fuse")
    for attachment in spec["attachments"]:
        if os.path.isdir(attachment["source"]):
            option = "--bind-ro" if attachment["read_only"] else "--bind"
            argv.append(
                f"{option}={_escape(attachment['source'])}:{_escape(attachment['target'])}"
            )
    env = {
        "PATH": _DEFAULT_PATH,
        "SYSTEMD_NSPAWN_TMPFS_TMP": "0",
    }
    os.execvpe(argv[0], argv, env)


def _make_group(path: str) -> None:
    """Create a control group.

    Fail if the parent group is missing, because that means that the machine has been destroyed.
    """
    try:
        os.mkdir(path)
    except FileExistsError:
        return


def _escape(path: str) -> str:
    return path.replace("\\", "\\\\").replace(":", "\\:")


def _unmount_other_machines(kept: list[str]) -> None:
    """Unmount other machines' disks from this process's mount namespace.

    The namespace inherited these mounts, and would otherwise keep the disks in use.
    """
    kept = [os.path.join(os.path.realpath(path), "") for path in kept]
    with open("/proc/self/mountinfo") as handle:
        lines = handle.read().splitlines()
    for line in reversed(lines):
        filesystem, source = line.partition(" - ")[2].split()[:2]
        loop = source.startswith("/dev/loop")
        if not loop and (filesystem, source) != ("overlay", "minijuju"):
            continue
        point = _mountpoint(line)
        under = os.path.join(point, "")
        if any(path.startswith(under) or under.startswith(path) for path in kept):
            continue
        _libc.umount2(os.fsencode(point), _MNT_DETACH)


def _mountpoint(line: str) -> str:
    """Return the mount point in a line of mountinfo, with its octal escapes decoded."""
    point = os.fsencode(line.split()[4]).decode("unicode_escape")
    return os.fsdecode(point.encode("latin-1"))


# -- The exec command


def execute(init_pid: int, cgroup: str, user: str, cwd: str, argv: list[str]) -> int:
    """Run a command in all of the machine's namespaces and in its control group.

    The command gets exactly the environment that this program was started with.

    Three processes are involved: this one, which the caller started; a guard, which is its child;
    and the command. If this process is killed, the guard kills the command and reaps it. Otherwise
    the host's init would have to reap it, and a zombie could delay the machine's shutdown.
    """
    guard = os.fork()
    if guard == 0:
        os._exit(_guard(init_pid, cgroup, user, cwd, argv))
    return _wait(guard)


def _guard(init_pid: int, cgroup: str, user: str, cwd: str, argv: list[str]) -> int:
    try:
        env = _exact_environment()
        bounding = _bounding_set(init_pid)
        _make_group(cgroup)
        group = os.open(os.path.join(cgroup, "cgroup.procs"), os.O_WRONLY)
        root = _enter(init_pid, tuple(_NAMESPACES))
        command = os.fork()
    except OSError as error:
        os.write(2, f"{argv[0]}: {error}\n".encode())
        return 125
    if command == 0:
        try:
            os.write(group, b"0")
            os.close(group)
            _switch_user(root, user, cwd, bounding)
            for number in (signal.SIGPIPE, signal.SIGXFSZ):
                signal.signal(number, signal.SIG_DFL)
            _exec(argv, env)
        except FileNotFoundError as error:
            os.write(2, f"{error.filename or argv[0]}: not found\n".encode())
            os._exit(127)
        except BaseException as error:
            os.write(2, f"{argv[0]}: {error}\n".encode())
            os._exit(126)

    def kill(_number: int, _frame: object) -> None:
        os.kill(command, signal.SIGKILL)

    signal.signal(_ORPHANED, kill)
    caller = os.getppid()
    _libc.prctl(_PR_SET_PDEATHSIG, _ORPHANED, 0, 0, 0)
    if os.getppid() != caller:
        os.kill(command, signal.SIGKILL)
    os.setpgid(0, 0)  # Signals to the caller's process group must not reach the guard.
    os.close(root)
    os.close(group)
    return _wait(command)


def _exec(argv: list[str], env: dict[bytes, bytes]) -> None:
    """Replace this process with a command, searching the PATH in `env`.

    `os.execvpe` cannot be used. It imports a module, which this process would now load from the
    machine's file system instead of the host's.
    """
    if "/" in argv[0]:
        os.execve(argv[0], argv, env)
    for folder in os.fsdecode(env.get(b"PATH", _DEFAULT_PATH.encode())).split(":"):
        path = f"{folder}/{argv[0]}"
        if os.path.isfile(path) and os.access(path, os.X_OK):
            os.execve(path, argv, env)
    raise FileNotFoundError


def _switch_user(root: int, user: str, cwd: str, bounding: int) -> None:
    """Enter the machine's root directory, adopt its capability limits, and become `user`."""
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    _change_root(root)
    uid, gid, groups, home = _look_up_user(user)
    for capability in range(64):
        if not bounding >> capability & 1:
            _libc.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0)
    os.setgroups(groups)
    os.setgid(gid)
    os.setuid(uid)
    # Changing the user clears the parent-death signal, so set it again.
    _libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    os.umask(0o022)
    os.chdir(cwd or home)


def _wait(child: int) -> int:
    """Forward signals to a child process until it exits, and return its exit code.

    If a signal killed the child, kill this process with the same signal.
    """

    def forward(number: int, _frame: object) -> None:
        try:
            os.kill(child, number)
        except ProcessLookupError:
            return

    for number in _FORWARDED:
        signal.signal(number, forward)
    # A terminal sends SIGINT and SIGQUIT directly to the command. So forward these two signals
    # only if stdin is not a terminal.
    for number in (signal.SIGINT, signal.SIGQUIT):
        signal.signal(number, signal.SIG_IGN if os.isatty(0) else forward)
    _, status = os.waitpid(child, 0)
    if os.WIFSIGNALED(status):
        number = os.WTERMSIG(status)
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if number != signal.SIGKILL:
            signal.signal(number, signal.SIG_DFL)
        os.kill(os.getpid(), number)
    return os.WEXITSTATUS(status)


def _exact_environment() -> dict[bytes, bytes]:
    """Return this process's original environment. Python may have added to `os.environ`."""
    with open("/proc/self/environ", "rb") as handle:
        pairs = [entry.partition(b"=") for entry in handle.read().split(b"\0") if entry]
    return {name: value for name, _, value in pairs}


def _bounding_set(init_pid: int) -> int:
    with open(f"/proc/{init_pid}/status") as handle:
        for line in handle:
            if line.startswith("CapBnd:"):
                return int(line.split()[1], 16)
    return 0


def _look_up_user(user: str) -> tuple[int, int, list[int], str]:
    """Return a user's UID, GID, groups and home from the machine's /etc/passwd and /etc/group.

    The `pwd` module is avoided, because the host's libc must not load the machine's libraries.
    """
    with open("/etc/passwd") as handle:
        for line in handle:
            fields = line.rstrip("\n").split(":")
            if user in (fields[0], fields[2]):
                break
        else:
            raise LookupError(f"user {user} does not exist in this machine")
    name, uid, gid, home = fields[0], int(fields[2]), int(fields[3]), fields[5]
    groups = [gid]
    with open("/etc/group") as handle:
        for line in handle:
            entry = line.rstrip("\n").split(":")
            if len(entry) == 4 and name in entry[3].split(","):
                groups.append(int(entry[2]))
    return uid, gid, groups, home or "/"


# -- The attach and detach commands


class _MountAttributes(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("set", "clear", "propagation", "userns")]


def attach(init_pid: int, source: str, target: str, mode: str) -> None:
    """Bind-mount a host directory into a running machine."""
    here = -100  # AT_FDCWD
    flags = _OPEN_TREE_CLONE | _AT_RECURSIVE | os.O_CLOEXEC
    tree = _check(
        _libc.syscall(_SYS_OPEN_TREE, here, os.fsencode(source), flags), f"open {source}"
    )
    if mode == "ro":
        wanted = _MountAttributes(set=_MOUNT_ATTR_RDONLY)
        size = ctypes.sizeof(wanted)
        code = _libc.syscall(
            _SYS_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH | _AT_RECURSIVE,
            ctypes.byref(wanted), ctypes.c_size_t(size),
        )  # fmt: skip
        _check(code, f"make {source} read-only")
    _change_root(_enter(init_pid, ("mnt",)))
    os.makedirs(target, exist_ok=True)
    code = _libc.syscall(
        _SYS_MOVE_MOUNT, tree, b"", here, os.fsencode(target), _MOVE_MOUNT_F_EMPTY_PATH
    )
    _check(code, f"mount on {target}")


def detach(init_pid: int, target: str, mode: str) -> None:
    """Unmount `target` in the machine, if it is mounted."""
    _change_root(_enter(init_pid, ("mnt",)))
    if not os.path.ismount(target):
        return
    code = _libc.umount2(os.fsencode(target), _MNT_DETACH if mode == "lazy" else 0)
    _check(code, f"unmount {target}")


def main(arguments: list[str]) -> int:
    """Run one of the commands that the module's docstring lists."""
    command, *rest = arguments
    if command == "exec":
        init_pid, cgroup, user, cwd, _, *argv = rest
        return execute(int(init_pid), cgroup, user, cwd, argv)
    if command == "launch":
        launch(*rest)
    elif command == "attach":
        attach(int(rest[0]), *rest[1:])
    elif command == "detach":
        detach(int(rest[0]), *rest[1:])
    return 0


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except OSError as error:
        sys.stderr.write(f"{error}\n")
        sys.exit(125)
