"""Read facts about running processes from /proc. Results are empty for a process that exited."""

from __future__ import annotations

import contextlib
import ipaddress
import os
import pathlib
import struct
import time
from typing import NamedTuple

_PROC = pathlib.Path("/proc")
_MOUNTS = _PROC / "self/mountinfo"
_TCP_ESTABLISHED, _TCP_LISTEN = "01", "0A"
_DELETED = " (deleted)"


def own_age() -> float:
    """Return the seconds since this process started."""
    ticks = int((_PROC / "self/stat").read_text().rpartition(")")[2].split()[19])
    return time.clock_gettime(time.CLOCK_BOOTTIME) - ticks / os.sysconf("SC_CLK_TCK")


def boot_id() -> str:
    """Return a value that changes each time this machine or container starts."""
    return (_PROC / "sys/kernel/random/boot_id").read_text().strip()


def total_memory() -> int:
    """Return the bytes of memory, or 0 if unknown. In LXD, this is the container's limit."""
    with contextlib.suppress(OSError):
        for line in (_PROC / "meminfo").read_text().splitlines():
            if line.startswith("MemTotal:"):
                return int(line.split()[1]) << 10
    return 0


def listening_sockets(pid: int) -> set[tuple[str, int]]:
    """Return the address and port of each TCP socket on which a process listens."""
    process = _PROC / str(pid)
    descriptors: set[str] = set()
    with contextlib.suppress(OSError):
        for link in (process / "fd").iterdir():
            with contextlib.suppress(OSError):  # closed in the meantime
                descriptors.add(os.readlink(link))
    return {
        _decode_socket(row[1])
        for row in _read_tcp_rows(process, _TCP_LISTEN)
        if f"socket:[{row[9]}]" in descriptors
    }


def connections() -> set[tuple[tuple[str, int], tuple[str, int]]]:
    """Return the local and the remote end of each established TCP connection of this machine."""
    rows = _read_tcp_rows(_PROC / "self", _TCP_ESTABLISHED)
    return {(_decode_socket(row[1]), _decode_socket(row[2])) for row in rows}


def accepted_sockets(port: int) -> set[tuple[str, int]]:
    """Return the remote address and the inode of each accepted TCP connection to a local port."""
    rows = _read_tcp_rows(_PROC / "self", _TCP_ESTABLISHED)
    accepted = (row for row in rows if row[1].endswith(f":{port:04X}") and row[9] != "0")
    return {(_decode_socket(row[2])[0], int(row[9])) for row in accepted}


def _read_tcp_rows(process: pathlib.Path, state: str) -> list[list[str]]:
    """Return the columns of each TCP socket in this state, in a process's network namespace."""
    lines: list[str] = []
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError):  # there is no tcp6 when IPv6 is disabled
            lines += (process / "net" / table).read_text().splitlines()[1:]
    return [row for line in lines if (row := line.split())[3] == state]


def _decode_socket(text: str) -> tuple[str, int]:
    """Decode an address and a port. The kernel prints the address as words in host byte order."""
    digits, _, port = text.partition(":")
    words = [int(digits[at : at + 8], 16) for at in range(0, len(digits), 8)]
    address = ipaddress.ip_address(struct.pack(f"={len(words)}I", *words))
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return str(mapped or address), int(port, 16)


def replaced_code(pid: int) -> set[pathlib.Path]:
    """Return the programs and libraries of a process whose files were replaced or deleted."""
    try:
        rows = (_PROC / str(pid) / "maps").read_text(errors="replace").splitlines()
    except OSError:
        return set()
    mappings = (row.split(maxsplit=5) for row in rows if row.endswith(_DELETED))
    return {
        pathlib.Path(path.removesuffix(_DELETED))
        for _, permissions, _, _, _, path in mappings
        if "x" in permissions
    }


class Mount(NamedTuple):
    """A mounted file system. `options` has those of the mount and of the file system."""

    point: pathlib.Path
    kind: str
    device: str
    options: list[str]


def find_mount(path: pathlib.Path) -> Mount:
    """Return the mount that holds a path, which may be a bind mount. Symlinks are followed."""
    resolved = pathlib.Path(os.path.realpath(path))
    found = Mount(pathlib.Path("/"), "", "", [])
    for line in filter(None, _MOUNTS.read_bytes().split(b"\n")):
        _, _, _, _, point, options, *_, kind, device, more = map(_unescape, line.split(b" "))
        mount = Mount(pathlib.Path(point), kind, device, f"{options},{more}".split(","))
        # A later mount hides an earlier mount at the same point.
        if resolved.is_relative_to(mount.point) and mount.point.is_relative_to(found.point):
            found = mount
    return found


def _unescape(field: bytes) -> str:
    """Decode a field of any bytes. The kernel escapes white space and backslashes, in octal."""
    return os.fsdecode(field.decode("unicode_escape").encode("latin-1"))


def describe_disk(folder: pathlib.Path) -> str:
    """Return the device and the mount point that hold a folder, such as `/dev/vdb on /srv`."""
    mount = find_mount(folder)
    return os.fsencode(f"{mount.device} on {mount.point}").decode(errors="replace")


def is_in_memory(folder: pathlib.Path) -> bool:
    """Return whether a folder is on a file system or a device that a reboot erases."""
    mount = find_mount(folder)
    return mount.kind in ("tmpfs", "ramfs") or mount.device.startswith(("/dev/ram", "/dev/zram"))
