"""Atomic and symlink-safe file operations.

After a crash, a file written here has either its old content or its new content.

The charm runs as root, and also works in directories that other users own, such as etcd's data
directory. The owner could replace a path with a symlink at any moment. So such directories are
opened by descriptor, one component at a time, without following symlinks.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import math
import os
import pathlib
import pwd
import shutil
import stat
import tempfile
from collections.abc import Callable, Generator

import errors
from machine import procfs

MEMORY = pathlib.Path("/run/etcd-charm")
"""A directory on tmpfs, for files that need not survive a reboot."""
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW
_MAX_SYMLINKS = 40  # in one path, as in Linux
_MAX_READ = 1 << 20  # bytes
NO_FILE = (
    errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EINVAL, errno.ENXIO, errno.EFBIG
)  # fmt: skip
"""The errors with which `read` reports that a path is missing or is not a small regular file.

After any other error, such as an I/O error, the file may well exist.
"""
_CHUNK = 1 << 20
SPACE_MARGIN = 64 << 20
"""Bytes that large writes must leave free: one WAL file, because etcd may use the same disk."""


def fsync(path: pathlib.Path) -> None:
    """Flush a file, or a directory's entries, to its disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def rename(source: pathlib.Path, target: pathlib.Path) -> None:
    """Rename a path, and flush both parent directories."""
    source.rename(target)
    fsync(target.parent)
    if source.parent != target.parent:
        fsync(source.parent)


def owner_ids(owner: str | None) -> tuple[int, int]:
    """Return a user's UID and GID for `os.chown`.

    Return -1 for both, which changes nothing, if `owner` is None or this process is not root.
    """
    if os.geteuid() or not owner:
        return -1, -1
    user = pwd.getpwnam(owner)
    return user.pw_uid, user.pw_gid


def write(path: pathlib.Path, content: str | bytes, mode: int = 0o644) -> bool:
    """Replace a file atomically. Return False if it already has this content and mode.

    The parent directory must exist.
    """
    data = content.encode() if isinstance(content, str) else content
    if has_content(path, data, mode):
        return False
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    temporary = pathlib.Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fchmod(descriptor, mode)
            os.fsync(descriptor)
        rename(temporary, path)
    except BaseException as error:
        temporary.unlink(missing_ok=True)
        if isinstance(error, OSError) and error.filename is None:
            error.filename = str(path)  # An operation on a descriptor reports no path.
        raise
    return True


def has_content(path: pathlib.Path, content: str | bytes, mode: int) -> bool:
    """Return whether a file has this content and mode."""
    data = content.encode() if isinstance(content, str) else content
    with contextlib.suppress(OSError), open_file(path) as descriptor:
        details = os.fstat(descriptor)
        same = details.st_mode & 0o7777 == mode and details.st_size == len(data)
        return same and os.read(descriptor, len(data)) == data
    return False


# Paths that other users can modify


@contextlib.contextmanager
def open_file(path: pathlib.Path | str, dir_fd: int | None = None) -> Generator[int]:
    """Open a regular file for reading, without following a symlink or blocking on a pipe."""
    descriptor = regular_file_opener(path, os.O_RDONLY | os.O_NOFOLLOW, dir_fd)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def regular_file_opener(path: pathlib.Path | str, flags: int, dir_fd: int | None = None) -> int:
    """Open only a regular file. Pass this function as the `opener` argument of `open`.

    Reading a pipe could block, and reading a device might never end.

    Raises:
        OSError: the path is missing or is not a regular file.
    """
    descriptor = os.open(path, flags | os.O_NONBLOCK, dir_fd=dir_fd)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "not a regular file", str(path))
    return descriptor


def read(path: pathlib.Path) -> str:
    """Return the text of a small file that another user may have created.

    Raises:
        OSError: the path is missing, is not a regular file, or is too large.
        ValueError: the content is not UTF-8.
    """
    with open_file(path) as descriptor:
        if os.fstat(descriptor).st_size > _MAX_READ:
            raise OSError(errno.EFBIG, "too large", str(path))
        return os.read(descriptor, _MAX_READ).decode()


def read_or_empty(path: pathlib.Path) -> str:
    """Return the text of a configuration or kernel file, or "" if it cannot be read."""
    try:
        return path.read_text()
    except OSError:
        return ""


def sha256(path: pathlib.Path) -> str:
    """Return the SHA-256 of a file of any size, in hexadecimal."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def is_folder(path: pathlib.Path) -> bool:
    """Return whether `path` is a directory, following symlinks.

    Raises:
        OSError: the path cannot be examined. Since Python 3.14, `Path.is_dir` hides such errors
            and returns False.
    """
    try:
        return stat.S_ISDIR(path.stat().st_mode)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return False
        raise


def list_directory(directory: pathlib.Path, ending: str) -> list[pathlib.Path]:
    """Return the sorted entries whose names end with `ending`; [] if the directory is missing.

    Raises:
        OSError: the directory cannot be listed. `glob` would hide this error and find nothing.
    """
    try:
        names = os.listdir(directory)
    except (FileNotFoundError, NotADirectoryError):
        return []
    return [directory / name for name in sorted(names) if name.endswith(ending)]


@contextlib.contextmanager
def open_directory(path: pathlib.Path | str, dir_fd: int | None = None) -> Generator[int]:
    """Open a directory. The last component of the path must not be a symlink."""
    descriptor = os.open(path, _DIRECTORY_FLAGS, dir_fd=dir_fd)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def open_directory_safely(path: pathlib.Path, create: bool = False) -> Generator[int]:
    """Open a directory that an operator named, following only symlinks that root controls.

    If another user can write to a directory, that user could place a symlink there and make root
    write anywhere. `path` must be absolute. With `create`, missing directories are created.

    Raises:
        OSError: the directory cannot be opened, or the path has an unsafe symlink.
    """
    descriptor = os.open("/", _DIRECTORY_FLAGS)
    left = list(path.parts[1:])
    links = _MAX_SYMLINKS
    try:
        while left:
            name = left.pop(0)
            following = _open_child(name, descriptor, create)
            if following is None:
                links -= 1
                if links < 0 or not _is_root_controlled(descriptor):
                    reason = "the path has a symlink that is not controlled by root"
                    raise OSError(errno.ELOOP, reason, str(path))
                target = pathlib.Path(os.readlink(name, dir_fd=descriptor))
                left[:0] = [part for part in target.parts if part != "/"]
                following = os.open(
                    "/" if target.is_absolute() else ".", _DIRECTORY_FLAGS, dir_fd=descriptor
                )
            os.close(descriptor)
            descriptor = following
        yield descriptor
    finally:
        os.close(descriptor)


def _open_child(name: str, directory: int, create: bool) -> int | None:
    """Open a subdirectory. Return None if `name` is a symlink."""
    if create:
        with contextlib.suppress(FileExistsError):
            os.mkdir(name, 0o755, dir_fd=directory)
    try:
        return os.open(name, _DIRECTORY_FLAGS, dir_fd=directory)
    except OSError:
        details = os.stat(name, dir_fd=directory, follow_symlinks=False)
        if stat.S_ISLNK(details.st_mode):
            return None
        raise


def _is_root_controlled(directory: int) -> bool:
    """Return whether only root or the current user can modify an open directory."""
    details = os.fstat(directory)
    return details.st_uid in (0, os.geteuid()) and not details.st_mode & 0o022


def path_of(directory: int) -> pathlib.Path:
    """Return the current path of an open directory, with symlinks resolved."""
    return pathlib.Path(os.readlink(f"/proc/self/fd/{directory}"))


def descriptor_path(directory: int) -> pathlib.Path:
    """Return a path to an open directory that stays valid if the directory is renamed.

    Child processes can use the path too.
    """
    return pathlib.Path(f"/proc/{os.getpid()}/fd/{directory}")


def _visit(directory: int, act: Callable[[int], None]) -> None:
    """Call `act` with a descriptor of each entry in a directory tree, the top directory last.

    Raises:
        errors.DataError: the tree contains a symlink, a hard link or a special file.
    """
    for name in sorted(os.listdir(directory)):
        try:
            descriptor = os.open(
                name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory
            )
        except OSError as error:
            if error.errno in (errno.ELOOP, errno.ENXIO):
                raise _special_file_error(directory, name) from error
            raise
        try:
            details = os.fstat(descriptor)
            if stat.S_ISDIR(details.st_mode):
                _visit(descriptor, act)
            elif stat.S_ISREG(details.st_mode) and details.st_nlink == 1:
                act(descriptor)
            else:
                raise _special_file_error(directory, name)
        finally:
            os.close(descriptor)
    act(directory)


def _special_file_error(directory: int, name: str) -> errors.DataError:
    return errors.DataError(
        f"{path_of(directory) / name} is a link or a special file, which etcd never creates. It "
        "was not touched. Find out who created it, then remove it"
    )


def fsync_tree(root: pathlib.Path) -> None:
    """Flush `root` and every file and directory below it."""
    with open_directory(root) as descriptor:
        _visit(descriptor, os.fsync)


def chown_tree(root: pathlib.Path | str, owner: str | None, dir_fd: int | None = None) -> None:
    """Change the owner of a directory and everything below it, and flush them.

    Raises:
        errors.DataError: the tree contains a symlink, a hard link or a special file.
    """
    uid, gid = owner_ids(owner)

    def chown_and_flush(descriptor: int) -> None:
        os.fchown(descriptor, uid, gid)
        os.fsync(descriptor)

    with open_directory(root, dir_fd) as descriptor:
        _visit(descriptor, chown_and_flush)


def copy_tree(
    source: pathlib.Path | str,
    target: pathlib.Path | str,
    *,
    source_fd: int | None = None,
    target_fd: int | None = None,
) -> None:
    """Copy a directory tree. Only the current user can access the copy.

    `target` must not exist. Each path is relative to its open directory, `source_fd` or
    `target_fd`.

    Raises:
        errors.DataError: the tree contains a symlink, a hard link or a special file.
    """
    os.mkdir(target, 0o700, dir_fd=target_fd)
    with open_directory(source, source_fd) as old, open_directory(target, target_fd) as new:
        for name in sorted(os.listdir(old)):
            details = os.stat(name, dir_fd=old, follow_symlinks=False)
            if stat.S_ISDIR(details.st_mode):
                copy_tree(name, name, source_fd=old, target_fd=new)
            elif stat.S_ISREG(details.st_mode) and details.st_nlink == 1:
                _copy(name, old, new)
            else:
                raise _special_file_error(old, name)


def _copy(name: str, source: int, target: int) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
    with open_file(name, source) as original:
        descriptor = os.open(name, flags, 0o600, dir_fd=target)
        with os.fdopen(descriptor, "wb") as writer, os.fdopen(os.dup(original), "rb") as reader:
            shutil.copyfileobj(reader, writer, _CHUNK)


def remove(path: pathlib.Path) -> bool:
    """Remove a file, a symlink or a directory tree. Return False if the path does not exist."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return False
    if stat.S_ISDIR(mode):
        shutil.rmtree(path)  # `rmtree` works with descriptors and follows no symlinks.
    else:
        path.unlink()
    return True


def replace_symlink(link: pathlib.Path, target: pathlib.Path) -> None:
    """Create or replace a symlink atomically."""
    temporary = link.with_name(f".{link.name}.new")
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(target)
    rename(temporary, link)


def keep_in_memory(path: pathlib.Path, name: str) -> None:
    """Make `path` a symlink to the file `name` in the tmpfs directory `MEMORY`.

    The old content of `path` is lost.
    """
    file = MEMORY / name
    ensure_dir(file.parent)
    file.touch(mode=0o600)
    if not path.is_symlink():
        replace_symlink(path, file)


def remove_from_memory(name: str) -> None:
    """Delete the file `name` from the tmpfs directory `MEMORY`, and the directory if now empty."""
    (MEMORY / name).unlink(missing_ok=True)
    with contextlib.suppress(OSError):
        MEMORY.rmdir()


def ensure_dir(path: pathlib.Path, mode: int = 0o755) -> None:
    """Create a directory and its parents, and set its mode."""
    path.mkdir(mode=mode, parents=True, exist_ok=True)
    if path.stat().st_mode & 0o7777 != mode:
        path.chmod(mode)


def free_bytes(path: pathlib.Path) -> int:
    """Return the bytes available to ordinary users on the file system of `path`.

    If `path` does not exist, its nearest existing parent is used.
    """
    while not path.exists() and path != path.parent:
        path = path.parent
    return shutil.disk_usage(path).free


def missing_bytes(path: pathlib.Path, size: int, margin: int | None = None) -> int:
    """Return how much more free space is needed to write `size` bytes at `path`, or 0 if they fit.

    This is the rule for whether a file fits: it must leave `SPACE_MARGIN` free. Work that must
    leave more, or may leave less, gives its own `margin`.
    """
    needed = size + (SPACE_MARGIN if margin is None else margin)
    return max(needed - free_bytes(path), 0)


def space_problem(path: pathlib.Path, size: int, margin: int | None = None, name: str = "") -> str:
    """Return an error message if `size` bytes do not fit (see `missing_bytes`), otherwise "".

    The message reads `/srv has 10 MiB free, but 75 MiB are needed`. The caller adds what to do.
    `name` replaces the path in it.
    """
    missing = missing_bytes(path, size, margin)
    if not missing:
        return ""
    free = free_bytes(path)
    needed_mib = math.ceil((free + missing) / 2**20)
    return f"{name or path} has {free >> 20} MiB free, but {needed_mib} MiB are needed"


def used_bytes(root: pathlib.Path) -> int:
    """Return the disk space used by the files below a directory, skipping any that vanish."""
    used = 0
    for _, _, names, descriptor in os.fwalk(root):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                used += os.stat(name, dir_fd=descriptor, follow_symlinks=False).st_blocks * 512
    return used


def is_mount(path: pathlib.Path) -> bool:
    """Return whether `path` is a mount point, including a bind mount. Symlinks are followed."""
    return mount_point(path) == path.resolve()


def mount_point(path: pathlib.Path) -> pathlib.Path:
    """Return the mount point of the file system that contains `path`. Symlinks are followed."""
    return procfs.find_mount(path).point
