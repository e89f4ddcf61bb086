"""Unpack and check an etcd release tarball, which is untrusted input.

An error's message is only the reason. `staging.unpack` adds where the tarball came from.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import os
import pathlib
import tarfile
import zlib
from typing import IO, cast

import errors
from cluster.model import versions
from etcd.server import service
from machine import files

PROGRAMS = ("etcd", "etcdctl", "etcdutl")
_REQUIRED = ("etcd", "etcdctl")
_ETCDUTL_SINCE = (3, 6)  # from this version, etcdctl cannot restore or inspect snapshots
_SUMS = "SHA256SUMS"
_LARGEST_SUMS = 64 << 10  # bytes
_ARCHITECTURES = {
    3: "386", 21: "ppc64le", 22: "s390x", 40: "arm", 62: "amd64", 183: "arm64", 243: "riscv64",
}  # fmt: skip
"""The architecture names that etcd releases use, by ELF machine number (elf.h)."""
_LARGEST_PROGRAM = 512 << 20  # bytes; a binary in a real release is 15 to 30 MiB
_LARGEST_ARCHIVE = 2 << 30  # bytes, unpacked
_LARGEST_READ = 4 << 20  # the most bytes that a single read from the archive may ask for
_BLOCK = 1 << 20  # bytes
_ARCHIVE_ERRORS = (
    tarfile.TarError,
    gzip.BadGzipFile,
    zlib.error,
    EOFError,
    ValueError,
    OverflowError,
)


def unpack(tarball: pathlib.Path, folder: pathlib.Path) -> None:
    """Extract only the etcd binaries from a release tarball.

    Only regular files named `etcd`, `etcdctl` or `etcdutl` are read. Paths in the archive are
    ignored, so it cannot write outside `folder`. The archive is read to its end, where gzip checks
    its checksum. If it contains `SHA256SUMS`, in the format of `sha256sum`, every binary must
    match.

    Args:
        tarball: a tar archive that is gzip-compressed or contains `SHA256SUMS`.
        folder: an existing directory for the binaries.

    Raises:
        errors.InstallError: the archive is not an etcd release, or is damaged.
        OSError: the archive cannot be read, or a binary cannot be written.
    """
    found: dict[str, str] = {}
    sums: dict[str, str] | None = None
    try:
        with tarball.open("rb", buffering=0) as file:
            compressed = os.pread(file.fileno(), 2, 0) == b"\x1f\x8b"  # gzip's signature
            raw = cast("io.RawIOBase", gzip.GzipFile(fileobj=file)) if compressed else file
            with (
                _Bounded(raw) as content,
                tarfile.open(fileobj=cast("IO[bytes]", content), mode="r:") as archive,
            ):
                for entry in archive:
                    name = pathlib.PurePosixPath(entry.name).name
                    reader = archive.extractfile(entry) if entry.isfile() else None
                    if reader is None:
                        continue
                    if name == _SUMS and sums is None:
                        sums = _read_sums(reader, entry.size)
                    elif name in PROGRAMS and name not in found:
                        found[name] = _write(reader, entry.size, folder / name)
                while content.read(_BLOCK):
                    pass
    except _ARCHIVE_ERRORS as error:
        raise errors.InstallError("it is damaged, or is not a gzip-compressed tarball") from error
    if missing := [name for name in _REQUIRED if name not in found]:
        raise errors.InstallError(f"it has no {' and no '.join(missing)}")
    if sums is None and not compressed:
        raise errors.InstallError("it has no checksum: no gzip compression and no SHA256SUMS")
    if sums is not None and (wrong := [name for name in found if sums.get(name) != found[name]]):
        raise errors.InstallError(
            f"its SHA256SUMS has a wrong or missing checksum for {' and '.join(wrong)}"
        )


def pack(folder: pathlib.Path, tarball: pathlib.Path) -> None:
    """Write the binaries in `folder` and their checksums as a tarball that `unpack` accepts."""
    programs = [folder / name for name in PROGRAMS if (folder / name).exists()]
    sums = "".join(f"{files.sha256(path)}  {path.name}\n" for path in programs).encode()
    with tarfile.open(tarball, "w", dereference=True) as archive:
        for path in programs:
            archive.add(path, path.name)
        entry = tarfile.TarInfo(_SUMS)
        entry.size = len(sums)
        archive.addfile(entry, io.BytesIO(sums))


def check_binaries(folder: pathlib.Path) -> tuple[int, int, int]:
    """Check that the binaries in `folder` run here and share one version; return that version.

    Raises:
        errors.InstallError: a binary does not run, the versions differ, or a required binary is
            missing.
    """
    paths = {name: folder / name for name in PROGRAMS if (folder / name).exists()}
    _check_architectures({name: _elf_machine(path) for name, path in paths.items()})
    found = {name: _version(path) for name, path in paths.items()}
    if len(set(found.values())) > 1:
        output = ", ".join(f"{name} {versions.dotted(version)}" for name, version in found.items())
        raise errors.InstallError(f"its binaries have different versions ({output})")
    version = found["etcd"]
    if version[:2] >= _ETCDUTL_SINCE and "etcdutl" not in paths:
        raise errors.InstallError("it has no etcdutl, which restores need from etcd 3.6 on")
    return version


def _check_architectures(machines: dict[str, int]) -> None:
    here = _elf_machine(pathlib.Path("/proc/self/exe"))
    if set(machines.values()) == {here}:
        return
    output = ", ".join(
        f"{name} is for {_ARCHITECTURES.get(machine, 'an unknown architecture')}"
        for name, machine in machines.items()
    )
    raise errors.InstallError(
        f"it does not run on this machine ({_ARCHITECTURES.get(here, here)}): {output}"
    )


def _elf_machine(path: pathlib.Path) -> int:
    """Return the machine number in a binary's ELF header, or 0 if it is not an ELF file."""
    with path.open("rb") as file:
        header = file.read(20)
    if len(header) < 20 or header[:4] != b"\x7fELF" or header[5] not in (1, 2):
        return 0
    return int.from_bytes(header[18:20], "little" if header[5] == 1 else "big")


def _version(path: pathlib.Path) -> tuple[int, int, int]:
    try:
        return service.version(path)
    except errors.ToolError as error:
        message = f"its {path.name} binary does not run on this machine"
        raise errors.InstallError(message) from error


def _read_sums(reader: IO[bytes], size: int) -> dict[str, str]:
    """Parse the output of `sha256sum` into a map from base name to digest."""
    if size > _LARGEST_SUMS:
        raise ValueError("the checksum file is too large")
    lines = (line.split(maxsplit=1) for line in reader.read(size).decode().splitlines())
    pairs = [(words[1], words[0].lower()) for words in lines if len(words) == 2]
    return {pathlib.PurePosixPath(name.lstrip("*")).name: digest for name, digest in pairs}


class _Bounded(io.BufferedReader):
    """A reader that limits the size of each read and the total size.

    Without a limit, a small malicious archive could exhaust memory. `tarfile` reads each header in
    one piece, whatever its declared size, and a huge header of zeros compresses to almost nothing.
    """

    def read(self, size: int | None = -1, /) -> bytes:
        """Read bytes; raise ValueError if the read or the total exceeds its limit."""
        if size is None or not 0 <= size <= _LARGEST_READ or self.tell() > _LARGEST_ARCHIVE:
            raise ValueError("the archive is too large for an etcd release")
        return super().read(size)

    def seek(self, target: int, whence: int = 0, /) -> int:
        """Seek to an offset; raise ValueError if it exceeds the total limit."""
        if target > _LARGEST_ARCHIVE:
            raise ValueError("the archive is too large for an etcd release")
        return super().seek(target, whence)


def _write(program: IO[bytes], size: int, path: pathlib.Path) -> str:
    """Write a binary from the archive to `path`; return its SHA-256."""
    if not 0 < size <= _LARGEST_PROGRAM:
        raise errors.InstallError(f"its {path.name} has an implausible size of {size} bytes")
    digest = hashlib.sha256()
    with path.open("wb") as file:
        while block := program.read(_BLOCK):
            digest.update(block)
            file.write(block)
    path.chmod(0o755)
    return digest.hexdigest()
