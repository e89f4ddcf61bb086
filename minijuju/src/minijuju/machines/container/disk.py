"""A machine's disk: a sparse file of limited size that tests can fill, slow or cut off."""

import contextlib
import errno
import fcntl
import os
import pathlib
import shutil
import struct

from minijuju.machines import system
lazy from minijuju.machines.container import control_group

DEFAULT_SIZE = 20 * 1024**3
"""The default size of a disk in bytes. The file on the host is sparse."""

_BLKIO = pathlib.Path("/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device")
"""The cgroup v1 file that limits writes per device, for all processes in the root group."""
_LOOP_MAJOR = 7
_SHUTDOWN = 0x8004587D  # EXT4_IOC_SHUTDOWN
_NO_LOG_FLUSH = struct.pack("I", 2)  # EXT4_GOING_FLAGS_NOLOGFLUSH


class Disk:
    """A sparse file with an ext4 file system, mounted on the host.

    Args:
        file: the file on the host.
        mountpoint: the directory to mount it on.
        size: the size in bytes, for `create`.
    """

    def __init__(self, file: pathlib.Path, mountpoint: pathlib.Path, size: int = DEFAULT_SIZE):
        self.file = file
        self.mountpoint = mountpoint
        self.size = size

    @property
    def mounted(self) -> bool:
        """Whether the disk is mounted."""
        return os.path.ismount(self.mountpoint)

    def create(self) -> None:
        """Create the file and its file system, replacing any existing file."""
        self.file.parent.mkdir(parents=True, exist_ok=True)
        with self.file.open("wb") as handle:
            handle.truncate(self.size)
        # Without a journal, a power cut could damage files that were flushed.
        system.run(
            "mkfs.ext4", "-q", "-F", "-m", "0", "-O", "has_journal,^resize_inode",
            "-E", "lazy_itable_init=1,lazy_journal_init=1,nodiscard", str(self.file),
        )  # fmt: skip

    def mount(self) -> None:
        """Mount the disk unless it is mounted. First recover it from a power cut or a crash."""
        if self.mounted:
            return
        self.mountpoint.mkdir(parents=True, exist_ok=True)
        for how in ("-p", "-y"):
            # Exit code 1 means that errors were found and corrected. See e2fsck(8).
            with contextlib.suppress(system.CommandError):
                system.run("e2fsck", how, str(self.file), timeout=300, accept=(0, 1))
                break
        _ensure_loop_devices()
        options = "loop,noatime,discard"
        system.run("mount", "-t", "ext4", "-o", options, str(self.file), str(self.mountpoint))

    def mount_overlay(self, image: pathlib.Path, root: pathlib.Path) -> None:
        """Mount a writable overlay of `image` at `root`. Changed files are stored on this disk."""
        if os.path.ismount(root):
            return
        self.mount()
        upper, work = self.mountpoint / "upper", self.mountpoint / "work"
        for folder in (upper, work, root):
            folder.mkdir(exist_ok=True)
        upper.chmod(0o755)
        layers = f"lowerdir={image},upperdir={upper},workdir={work}"
        system.run("mount", "-t", "overlay", "minijuju", "-o", layers, str(root))

    def unmount(self) -> None:
        """Unmount the disk, which frees its loop device."""
        unmount(self.mountpoint)

    def flush(self) -> None:
        """Write everything that is cached for this file system to the disk."""
        system.run("sync", "--file-system", self.mountpoint, timeout=300)

    def cut_off(self) -> None:
        """Stop the file system at once, so that nothing more reaches the disk, as xfstests does.

        Every access then fails, until `recover` is called.

        Raises:
            system.Error: the file system still runs. The message says why.
        """
        try:
            descriptor = os.open(self.mountpoint, os.O_RDONLY | os.O_DIRECTORY)
            try:
                # The call stops whichever file system holds the descriptor, even the host's own.
                if not self._is_own_device(os.fstat(descriptor).st_dev):
                    raise system.Error(f"{self.file} is not mounted on {self.mountpoint}")
                fcntl.ioctl(descriptor, _SHUTDOWN, _NO_LOG_FLUSH)
            finally:
                os.close(descriptor)
        except OSError as error:
            raise system.Error(f"this host cannot shut a file system down: {error}") from error

    def _is_own_device(self, device: int) -> bool:
        if os.major(device) != _LOOP_MAJOR:
            return False
        record = pathlib.Path(f"/sys/dev/block/{_LOOP_MAJOR}:{os.minor(device)}/loop/backing_file")
        return record.read_text().removesuffix("\n") == str(self.file.resolve())

    def recover(self) -> None:
        """Mount what had reached the disk before `cut_off`.

        The disk continues in a copy of its file. Another mount namespace may still hold the
        stopped file system, and a mount of the same file would then get that one again.
        """
        self.unmount()
        copy = self.file.with_suffix(".part")
        system.run("cp", "--sparse=always", "--reflink=auto", self.file, copy, timeout=600)
        copy.replace(self.file)
        self.mount()

    @property
    def device(self) -> str:
        """The major and minor number of the block device, such as "7:0". Valid while mounted."""
        number = self.mountpoint.stat().st_dev
        return f"{os.major(number)}:{os.minor(number)}"

    def fill(self, leave: int = 0) -> None:
        """Allocate all free space except `leave` bytes. Call `free` to release the space."""
        with (self.mountpoint / ".filler").open("ab") as handle:
            offset = os.fstat(handle.fileno()).st_size
            usage = os.statvfs(self.mountpoint)
            wanted = usage.f_bavail * usage.f_frsize - leave
            step = max(wanted, 0)
            while step >= 4096 and wanted >= 4096:
                try:
                    os.posix_fallocate(handle.fileno(), offset, step)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    step //= 2
                    continue
                offset += step
                usage = os.statvfs(self.mountpoint)
                wanted = usage.f_bavail * usage.f_frsize - leave
                step = min(step, wanted)
            os.fsync(handle)  # The disk stays full after a power cut.

    def free(self) -> None:
        """Release the space that `fill` allocated."""
        (self.mountpoint / ".filler").unlink(missing_ok=True)

    def limit_iops(self, iops: int, group: control_group.ControlGroup) -> None:
        """Limit the disk's rate of reads and writes.

        Args:
            iops: the limit per second, for reads and for writes separately. 0 removes the limit.
            group: the processes to limit, if the host uses cgroup v2 for I/O limits.

        Raises:
            OSError: the host's kernel does not support I/O limits.
        """
        if _BLKIO.exists():
            self._limit(iops)
            return
        limit = iops or "max"
        group.limit("io", f"{self.device} riops={limit} wiops={limit}")

    def clear_limit(self) -> None:
        """Remove the disk's cgroup v1 I/O limit.

        The limit belongs to the loop device. If it stayed, the next disk to use that device would
        inherit it.
        """
        if self.mounted and _BLKIO.exists():
            self._limit(0)

    def _limit(self, iops: int) -> None:
        for way in ("read", "write"):
            file = _BLKIO.with_name(f"blkio.throttle.{way}_iops_device")
            file.write_text(f"{self.device} {iops}")


class Volume(Disk):
    """A disk for detachable storage, which keeps all its files in `directory` on the host."""

    def __init__(self, directory: pathlib.Path):
        super().__init__(directory / "disk.img", directory / "disk")
        self.directory = directory
        self.content = self.mountpoint / "content"
        """The folder that machines see. Unlike the file system's root, it starts empty."""

    def ensure(self) -> None:
        """Mount the volume, after creating it if it is new."""
        if not self.file.exists():
            self.create()
        self.mount()
        if not self.content.exists():
            self.content.mkdir()
            self.flush()

    def destroy(self) -> None:
        """Remove the volume and its content, if it exists."""
        self.unmount()
        shutil.rmtree(self.directory, ignore_errors=True)


def unmount(point: pathlib.Path) -> None:
    """Unmount everything that is mounted at `point`, even if it is in use."""
    while os.path.ismount(point):
        with contextlib.suppress(system.CommandError):
            system.run("umount", str(point))
            continue
        # A host process is using the mount, so unmount lazily: the kernel finishes it later.
        system.run("umount", "--lazy", str(point))


def _ensure_loop_devices() -> None:
    """Create the device file of the next free loop device if it is missing.

    This is needed on hosts where the kernel does not populate /dev, such as containers.
    """
    with contextlib.suppress(system.CommandError, ValueError, OSError):
        # If the node is missing, losetup prints "/dev/loop8 (lost)".
        device = pathlib.Path(system.run("losetup", "--find").split()[0])
        if not device.exists():
            number = int(device.name.removeprefix("loop"))
            os.mknod(device, 0o660 | 0o060000, os.makedev(7, number))
