"""Manage the etcd releases on this machine: the active, the staged and the previous release.

Each release has its own directory, named after its version and the digest of its `etcd` binary.
Symbolic links mark the three roles. The service runs the release that the `etcd` link points to.
That link changes only while etcd is stopped for an upgrade, so a crash or a reboot starts the same
release as before.

A release comes from the distribution's package or from a tarball. The tarball is the resource,
a copy from another unit, or a *bundled* release, which the charm itself includes.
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
from collections.abc import Generator, Iterator

import errors
from cluster.model import versions
from etcd.release import tarball as release_tarball
from etcd.server import service
from machine import apt, disks, files, state_file
from machine.state_file import StateFile

COMMANDS = pathlib.Path("/usr/local/bin")
PACKAGED = pathlib.Path("/usr/bin")
BUNDLED = pathlib.Path(__file__).resolve().parents[3] / "releases"
"""The charm's folder of bundled releases. Each is a file `etcd-RELEASE.tar.gz`."""
_PROGRAMS = release_tarball.PROGRAMS
_RELEASE_DIR = pathlib.Path("/usr/local/lib/etcd-{release}")
_RESOURCE_DIGEST = StateFile(
    _RELEASE_DIR / "release.sha256",
    state_file.TEXT,
    default="",
)
_PACKAGE_STATE = StateFile(
    _RELEASE_DIR / "package.seen",
    state_file.TEXT,
    default=None,
)
_DIGEST_LENGTH = 12  # characters of the digest in a release name
_FOLDER = re.compile(r"etcd-\d+\.\d+\.\d+-[0-9a-f]+")
_PARTIAL_PREFIX = ".etcd-release-"  # prefix of the directories in which releases are assembled


def active() -> str:
    """Return the release that etcd starts with, such as `3.5.16-0123456789ab`, or "" if none."""
    return _linked_release(service.INSTALLED)


def staged() -> str:
    """Return the release last staged from a tarball or the package, or "" if none."""
    return _linked_release(_staged_link())


def previous() -> str:
    """Return the release that was active before this one, or "" if it is no longer retained."""
    return _linked_release(_previous_link())


def seconds_since_switch() -> float:
    """Return the seconds since the last release switch, or 0 without a previous release."""
    with contextlib.suppress(OSError):
        return max(0.0, time.time() - _previous_link().lstat().st_mtime)
    return 0.0


def folder(release: str) -> pathlib.Path:
    """Return the directory that holds a release's binaries."""
    return service.INSTALLED.parent / f"etcd-{release}"


def bundled() -> tuple[str, ...]:
    """Return the releases that the charm includes, oldest first."""
    names = (path.name.removesuffix(".tar.gz") for path in BUNDLED.glob("etcd-*.tar.gz"))
    found = (name.removeprefix("etcd-") for name in names if _FOLDER.fullmatch(name))
    return tuple(sorted(found, key=lambda release: versions.parse(release) or ()))


def default_bundled() -> str:
    """Return the bundled release that new clusters run, or "" if the charm includes none."""
    found = [each for each in bundled() if versions.minor_of(each) <= versions.DEFAULT_MINOR]
    return found[-1] if found else ""


def offered(minor: versions.MinorVersion) -> str:
    """Return the release for data of a minor version.

    That is the staged release. But if no resource or package has replaced the default, data of a
    later minor version gets the bundled release of that version.
    """
    release = staged()
    if minor <= versions.DEFAULT_MINOR or release != default_bundled():
        return release
    return next((each for each in bundled() if versions.minor_of(each) == minor), release)


def bundled_tarball(release: str = "") -> pathlib.Path:
    """Return the tarball of a bundled release, by default of the one for new clusters.

    Raises:
        errors.InstallError: the charm includes no release.
    """
    if not (default := default_bundled()):
        raise errors.InstallError(f"The etcd bundled with the charm is missing from {BUNDLED}")
    return BUNDLED / f"etcd-{release or default}.tar.gz"


def ensure_unpacked(release: str) -> None:
    """Make sure that a release is on this machine. Unpack it if it is a bundled release.

    Raises:
        errors.InstallError: the release is missing or unusable. Nothing was changed.
    """
    if not (folder(release) / "etcd").exists() and release in bundled():
        unpack(bundled_tarball(release))
    if not (folder(release) / "etcd").exists():
        raise errors.InstallError(f"etcd {release} is not on this machine")


def preserve_active() -> None:
    """Copy or link the active etcd binaries into a release directory of their own.

    This is needed if they were installed by the distribution's package or by an earlier revision
    of the charm. Afterwards, a package upgrade no longer changes the binary that etcd runs. etcd
    keeps running.
    """
    link = service.INSTALLED
    if link.exists() and active().count("-"):
        return
    old = link.resolve() if link.exists() else None
    if old is None and not (PACKAGED / "etcd").exists():
        return
    release = _preserve_binaries(old or PACKAGED)
    files.replace_symlink(link, folder(release))
    link_commands()
    # Delete the old directory only if the charm created it, as the digest file shows. Otherwise an
    # operator created the link and owns its target.
    if old is not None and _RESOURCE_DIGEST.inside(old).exists():
        shutil.rmtree(old, ignore_errors=True)


def stage_packaged() -> str:
    """Stage the binaries of the distribution's package; return the release name."""
    if not _is_packaged(_staged_link()):
        files.replace_symlink(_staged_link(), folder(_preserve_binaries(PACKAGED)))
    return staged()


def follows_package() -> bool:
    """Return whether the staged release is the distribution's package rather than a tarball."""
    return not _RESOURCE_DIGEST.inside(_staged_link()).exists() and (PACKAGED / "etcd").exists()


def package_changed() -> bool:
    """Return whether the package's binaries changed since they were staged and dpkg has finished.

    Waiting for dpkg matters because the server and the tools are separate packages, which it
    unpacks one after the other.
    """
    return follows_package() and not _is_packaged(_staged_link()) and not apt.dpkg_in_progress()


def stage(tarball: pathlib.Path) -> str:
    """Unpack and check a release tarball, and mark it as staged; return the release name.

    Raises:
        errors.InstallError: the release is unusable. Nothing was changed.
    """
    digest = files.sha256(tarball)
    for known in _folders():
        with contextlib.suppress(OSError):
            if _RESOURCE_DIGEST.inside(known).read().strip() == digest:
                files.replace_symlink(_staged_link(), known)
                return _linked_release(_staged_link())
    release = unpack(tarball, digest)
    files.replace_symlink(_staged_link(), folder(release))
    return release


def unpack(tarball: pathlib.Path, digest: str = "") -> str:
    """Unpack a release into its own directory if it runs on this machine; return its name.

    `digest` is the tarball's SHA-256, if it is being staged.

    Raises:
        errors.InstallError: the release is unusable. Nothing was changed.
    """
    with _working_directory() as working:
        try:
            release_tarball.unpack(tarball, working)
            version = release_tarball.check_binaries(working)
        except errors.InstallError as error:
            message = f"The etcd resource is unusable: {error}. Nothing was changed"
            if tarball.parent == BUNDLED:
                message = (
                    f"The etcd bundled with the charm is unusable: {error}. Nothing was changed. "
                    "Run `juju refresh` with an intact charm for this architecture"
                )
            raise errors.InstallError(message) from error
        if digest:
            _RESOURCE_DIGEST.inside(working).write(f"{digest}\n")
        files.fsync_tree(working)
        return _finish_release(working, version)


def transfer_tarball() -> pathlib.Path:
    """Return the path of the release tarball that this unit serves to other units."""
    return service.INSTALLED.with_name("etcd.lent")


def switch(release: str) -> None:
    """Make a release active from etcd's next start. etcd must be stopped.

    Raises:
        errors.InstallError: as for `ensure_unpacked`.
    """
    if release == active():
        return
    ensure_unpacked(release)
    if active():
        files.replace_symlink(_previous_link(), folder(active()))
    files.replace_symlink(service.INSTALLED, folder(release))
    link_commands()


def remove_unused(*, forget: bool) -> None:
    """Remove releases that no link points to, and partial ones left by killed processes.

    Args:
        forget: also remove the previous release, because no rollback needs it any more.
    """
    if forget:
        _previous_link().unlink(missing_ok=True)
    wanted = {folder(name) for name in (active(), staged(), previous()) if name}
    for each in _folders():
        if each not in wanted:
            shutil.rmtree(each, ignore_errors=True)
    for partial in service.INSTALLED.parent.glob(f"{_PARTIAL_PREFIX}*"):
        shutil.rmtree(partial, ignore_errors=True)


def link_commands() -> None:
    """Create links in `/usr/local/bin` to the binaries of the active etcd release.

    A binary gets no link if it is the same file as in the distribution's package. Files in
    `/usr/local/bin` that the charm did not create are left unchanged.
    """
    for name in _PROGRAMS:
        link = COMMANDS / name
        target = service.INSTALLED / name
        ours = link.is_symlink() and pathlib.Path(os.readlink(link)) == target
        packaged = False
        with contextlib.suppress(OSError):
            packaged = target.samefile(PACKAGED / name)
        if target.exists() and not packaged and (ours or not os.path.lexists(link)):
            files.replace_symlink(link, target)
        elif ours and (packaged or not target.exists()):
            link.unlink()


def _is_packaged(release: pathlib.Path) -> bool:
    """Return whether a release was staged from the package's current binaries."""
    with contextlib.suppress(OSError):
        return _PACKAGE_STATE.inside(release).read() == _package_state()
    return False


def _package_state() -> str:
    """Return the size and mtime of each of the package's binaries."""
    paths = [path for name in _PROGRAMS if (path := PACKAGED / name).exists()]
    details = [(path.name, path.stat()) for path in paths]
    return "".join(f"{name} {each.st_size} {each.st_mtime_ns}\n" for name, each in details)


def _staged_link() -> pathlib.Path:
    return service.INSTALLED.with_name("etcd.offered")


def _previous_link() -> pathlib.Path:
    return service.INSTALLED.with_name("etcd.before")


def _linked_release(link: pathlib.Path) -> str:
    """Return the name of the release that a link points to, or "" if there is no link.

    Raises:
        errors.UnreadableError: the link cannot be read. If "" were returned instead, the release
            would look unused and be deleted.
    """
    try:
        return pathlib.Path(os.readlink(link)).name.removeprefix("etcd-")
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.EINVAL):
            return ""
        raise errors.UnreadableError(f"Cannot read {link}: {error.strerror}") from error


def _folders() -> Iterator[pathlib.Path]:
    """Yield the release directories that the charm created.

    Directories from earlier charm revisions have other names, and are recognised by their digest
    file.
    """
    for path in service.INSTALLED.parent.glob("etcd-*"):
        if _FOLDER.fullmatch(path.name) or _RESOURCE_DIGEST.inside(path).exists():
            yield path


def _preserve_binaries(programs: pathlib.Path) -> str:
    """Give installed binaries their own release directory; return the release name.

    dpkg replaces files by renaming, so hard links preserve the old binaries without using space.
    """
    with _working_directory() as working:
        seen = _package_state()
        for name in (*_PROGRAMS, _RESOURCE_DIGEST.path.name):
            path = (programs / name).resolve()
            if path.is_file():
                try:
                    os.link(path, working / name)
                except OSError:  # another file system
                    shutil.copy2(path, working / name)
                    files.fsync(working / name)
        release = _finish_release(working, service.version(working / "etcd"))
        if programs == PACKAGED:
            _PACKAGE_STATE.inside(folder(release)).write(seen)
        return release


def _finish_release(working: pathlib.Path, version: tuple[int, ...]) -> str:
    """Rename the temporary directory `working` to its release's directory; return the name.

    If that release already has a directory, only its tools and its tarball digest are updated.
    """
    digest = files.sha256(working / "etcd")[:_DIGEST_LENGTH]
    release = f"{versions.dotted(version)}-{digest}"
    target = folder(release)
    if not target.exists():
        working.chmod(0o755)
        files.fsync(working)
        files.rename(working, target)
        return release
    if _RESOURCE_DIGEST.inside(working).exists():  # the same binaries from a different tarball
        _RESOURCE_DIGEST.inside(target).write(_RESOURCE_DIGEST.inside(working).load())
    _update_tools(working, target)
    return release


def _update_tools(working: pathlib.Path, target: pathlib.Path) -> None:
    """Replace `etcdctl` and `etcdutl` in the release directory `target` from `working`.

    The tools are a separate package, which can be upgraded later than the server's package. The
    `etcd` file is left alone, because a new mtime would trigger a restart.
    """
    # Skip the update if the binaries fail their check, as when the tools are newer than etcd.
    with contextlib.suppress(errors.InstallError):
        release_tarball.check_binaries(working)
        for name in _PROGRAMS[1:]:
            if (working / name).exists():
                files.rename(working / name, target / name)


@contextlib.contextmanager
def _working_directory() -> Generator[pathlib.Path]:
    """Yield a temporary directory in which to assemble a release.

    Raises:
        errors.InstallError: writing failed, for example on a full disk.
    """
    parent = service.INSTALLED.parent
    if disks.forbids_programs(parent):
        raise errors.InstallError(
            f"Cannot install etcd in {parent}, which is mounted with noexec. Run `sudo mount -o "
            f"remount,exec {files.mount_point(parent)}`, and change /etc/fstab to match"
        )
    try:
        parent.mkdir(parents=True, exist_ok=True)
        working = pathlib.Path(tempfile.mkdtemp(dir=parent, prefix=_PARTIAL_PREFIX))
        try:
            yield working
        finally:
            shutil.rmtree(working, ignore_errors=True)
    except OSError as error:
        cause = disks.find_problem(parent) or error.strerror
        raise errors.InstallError(
            f"Cannot install etcd in {parent}: {cause}. Nothing was changed"
        ) from error
