"""Releases of etcd on this machine: the one that runs, the one that is offered, the one before.

Each lies in a folder of its own beside the others, named by its version and the digest of its
`etcd`. Links say which is which. Etcd's service starts what `etcd` names, and that link moves only
while etcd is stopped for it: a crash or a reboot starts what ran before.
"""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import re
import shutil
import tempfile
import time
from typing import TYPE_CHECKING

import errors
from cluster.model import versions
from etcd.release import tarball as release_tarball
from etcd.server import service
from machine import apt, files

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

COMMANDS = pathlib.Path("/usr/local/bin")
PACKAGED = pathlib.Path("/usr/bin")
_PROGRAMS = ("etcd", "etcdctl", "etcdutl")
_MARK = "release.sha256"
"""Holds the digest of the resource that a release came in; the distribution's has none."""
_SEEN = "package.seen"
"""Holds size and date of the package's programs when they were staged last."""
_DIGEST = 12  # characters of it in a name
_FOLDER = re.compile(r"etcd-\d+\.\d+\.\d+-[0-9a-f]+")
_HALF = ".etcd-release-"  # begins the name of a folder in which one is made


def active() -> str:
    """What etcd's next start runs, `3.5.16-0123456789ab`; "" where nothing is installed."""
    return _named(service.INSTALLED)


def offered() -> str:
    """What the resource holds, or the distribution's package; "" before anything was staged."""
    return _named(_offered())


def before() -> str:
    """What ran before the present one, as long as it is kept."""
    return _named(_before())


def age() -> float:
    """Seconds since another release ran than the present one, 0 where none is kept."""
    with contextlib.suppress(OSError):
        return max(0.0, time.time() - _before().lstat().st_mtime)
    return 0.0


def folder(release: str) -> pathlib.Path:
    """Where the programs of a release are."""
    return service.INSTALLED.parent / f"etcd-{release}"


def keep_active() -> None:
    """Give the release that runs a folder of its own, where a package or an earlier charm put it.

    What then is put over the package's files changes nothing for etcd. Etcd runs on.
    """
    link = service.INSTALLED
    if link.exists() and active().count("-"):
        return
    old = link.resolve() if link.exists() else None
    if old is None and not (PACKAGED / "etcd").exists():
        return
    release = _set_aside(old or PACKAGED)
    files.switch(link, folder(release))
    link_commands()
    if old is not None and (old / _MARK).exists():  # else an operator put the link there
        shutil.rmtree(old, ignore_errors=True)


def stage_packaged() -> str:
    """Stage what the distribution's package holds now; answers with its name."""
    if not _is_packaged(_offered()):
        files.switch(_offered(), folder(_set_aside(PACKAGED)))
    return offered()


def packaged_moved() -> bool:
    """Whether the package's programs are others than were staged last, and all of them here.

    The server and its tools are packages of their own, which are unpacked one after the other.
    """
    by_resource = (_offered() / _MARK).exists()
    moved = not by_resource and (PACKAGED / "etcd").exists() and not _is_packaged(_offered())
    return moved and not apt.unpacks()


def stage(tarball: pathlib.Path) -> str:
    """Unpack a release beside the others and prove that it runs here; answers with its name.

    Raises:
        errors.InstallError: it cannot be used; nothing was changed.
    """
    digest = files.sha256(tarball)
    for known in _folders():
        with contextlib.suppress(OSError):
            if (known / _MARK).read_text().strip() == digest:
                files.switch(_offered(), known)
                return _named(_offered())
    release = unpack(tarball, digest)
    files.switch(_offered(), folder(release))
    return release


def unpack(tarball: pathlib.Path, digest: str = "") -> str:
    """Give a release its folder once it is proven to run here; answers with its name.

    Args:
        tarball: of the release.
        digest: its sha256, where it is the resource.

    Raises:
        errors.InstallError: it cannot be used; nothing was changed.
    """
    with _working() as working:
        release_tarball.unpack(tarball, working)
        version = release_tarball.check(working)
        if digest:
            (working / _MARK).write_text(f"{digest}\n")
        files.fsync_tree(working)
        return _put(working, version)


def lent() -> pathlib.Path:
    """Where the tarball of a release lies while other units fetch it."""
    return service.INSTALLED.with_name("etcd.lent")


def switch(release: str) -> None:
    """Have etcd's next start run another release; etcd is stopped.

    Raises:
        errors.DataError: it is not here any more; nothing was changed.
    """
    if release == active():
        return
    if not (folder(release) / "etcd").exists():
        raise errors.DataError(f"etcd {release} is not on this machine any more")
    if active():
        files.switch(_before(), folder(active()))
    files.switch(service.INSTALLED, folder(release))
    link_commands()


def tidy(*, forget: bool) -> None:
    """Remove what no link names, and what was half made when its process was killed.

    Args:
        forget: what ran before is not wanted back any more.
    """
    if forget:
        _before().unlink(missing_ok=True)
    wanted = {folder(name) for name in (active(), offered(), before()) if name}
    for each in _folders():
        if each not in wanted:
            shutil.rmtree(each, ignore_errors=True)
    for half in service.INSTALLED.parent.glob(f"{_HALF}*"):
        shutil.rmtree(half, ignore_errors=True)


def link_commands() -> None:
    """Give people who are logged in the programs that run, where the package has others.

    What somebody else put there stays.
    """
    for name in _PROGRAMS:
        link, target = COMMANDS / name, service.INSTALLED / name
        ours = link.is_symlink() and pathlib.Path(os.readlink(link)) == target
        packaged = False
        with contextlib.suppress(OSError):
            packaged = target.samefile(PACKAGED / name)
        if target.exists() and not packaged and (ours or not os.path.lexists(link)):
            files.switch(link, target)
        elif ours and (packaged or not target.exists()):
            link.unlink()


def _is_packaged(release: pathlib.Path) -> bool:
    """Whether it was staged of the package's programs as they are now."""
    with contextlib.suppress(OSError):
        return (release / _SEEN).read_text() == _packaged()
    return False


def _packaged() -> str:
    """The size and date of each of the package's programs."""
    paths = [path for name in _PROGRAMS if (path := PACKAGED / name).exists()]
    details = [(path.name, path.stat()) for path in paths]
    return "".join(f"{name} {each.st_size} {each.st_mtime_ns}\n" for name, each in details)


def _offered() -> pathlib.Path:
    return service.INSTALLED.with_name("etcd.offered")


def _before() -> pathlib.Path:
    return service.INSTALLED.with_name("etcd.before")


def _named(link: pathlib.Path) -> str:
    """The release that a link names, "" where there is no link.

    Raises:
        errors.UnreadError: it cannot be read now: what no link names is removed.
    """
    try:
        return pathlib.Path(os.readlink(link)).name.removeprefix("etcd-")
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.EINVAL):
            return ""
        raise errors.UnreadError(f"{link} cannot be read now: {error.strerror}") from error


def _folders() -> Iterator[pathlib.Path]:
    """Those of our releases, by their names or by the mark that earlier charms left, too."""
    for path in service.INSTALLED.parent.glob("etcd-*"):
        if _FOLDER.fullmatch(path.name) or (path / _MARK).exists():
            yield path


def _set_aside(programs: pathlib.Path) -> str:
    """Give programs that are here a folder of their own; answers with the release's name.

    dpkg replaces files by renames, so that a second name keeps the old ones, and takes no room.
    """
    with _working() as working:
        seen = _packaged()
        for name in (*_PROGRAMS, _MARK):
            path = (programs / name).resolve()
            if path.is_file():
                try:
                    os.link(path, working / name)
                except OSError:  # another file system
                    shutil.copy2(path, working / name)
                    files.fsync(working / name)
        release = _put(working, service.version(working / "etcd"))
        if programs == PACKAGED:
            files.write(folder(release) / _SEEN, seen)
        return release


def _put(working: pathlib.Path, version: tuple[int, ...]) -> str:
    """Put a complete release in its place, where it is not there already."""
    digest = files.sha256(working / "etcd")[:_DIGEST]
    release = f"{versions.dotted(version)}-{digest}"
    target = folder(release)
    if not target.exists():
        working.chmod(0o755)
        files.fsync(working)
        files.rename(working, target)
        return release
    if (working / _MARK).exists():  # the same programs, packed in another way
        files.write(target / _MARK, (working / _MARK).read_text())
    _renew_tools(working, target)
    return release


def _renew_tools(working: pathlib.Path, target: pathlib.Path) -> None:
    """Give a release the tools that came after its etcd, in a package of their own.

    Its etcd stays the file that it is: by another date it would count as one to restart for.
    """
    with contextlib.suppress(errors.InstallError):  # tools of a version whose etcd is yet to come
        release_tarball.check(working)
        for name in _PROGRAMS[1:]:
            if (working / name).exists():
                files.rename(working / name, target / name)


@contextlib.contextmanager
def _working() -> Generator[pathlib.Path]:
    """A folder to make a release in.

    Raises:
        errors.InstallError: there is no room for it.
    """
    parent = service.INSTALLED.parent
    working: pathlib.Path | None = None
    try:
        parent.mkdir(parents=True, exist_ok=True)
        working = pathlib.Path(tempfile.mkdtemp(dir=parent, prefix=_HALF))
        yield working
    except OSError as error:
        raise errors.InstallError(
            f"the installation of etcd cannot write in {parent}: {error.strerror}; nothing was "
            "changed"
        ) from error
    finally:
        if working is not None:
            shutil.rmtree(working, ignore_errors=True)
