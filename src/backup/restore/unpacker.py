"""Find the etcd database in a compressed file or an archive, and write it to a directory.

If the database is in a member's data directory, that member's write-ahead log is extracted too.

This module runs as a child process of `snapshot_file` and drops root's privileges before it reads
any input. Formats are recognised by content. Of the names in an archive, only those
that etcd gives to its log files are created, and no link is followed.

To stop decompression bombs, every unpacked byte counts against one budget. When a database is
found, the budget grows by the size that its header declares. So a bomb is rejected early, but a
large, mostly empty database is accepted.
"""

from __future__ import annotations

import bz2
import codecs
import contextlib
import ctypes
import enum
import gzip
import io
import json
import lzma
import os
import pathlib
import posixpath
import re
import resource
import shutil
import stat
import struct
import sys
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Generator, Sequence
from typing import IO, Any, cast

import msgspec
from msgspec import structs

import errors
from backup.restore import wrong_file
from etcd.storage import bbolt
from etcd.storage.bbolt import FormatError
from machine import processes, untrusted
from values import juju_run

DATABASE = "snapshot.db"
"""Name of the extracted database in the output directory."""
LOGS = "logs"
"""Name of the folder with the files that continue that database, if there are any."""
HEAD_BYTES = 512
"""How much of a file `detect_format` needs."""
MAX_ENTRIES = 10_000
MAX_DEPTH = 5  # formats nested in each other; a .db.zst in a .tar.gz has three

_CHUNK = 1 << 20
# Bytes that any input may unpack to; the limit guards against decompression bombs. It is this high
# because a data directory has several WAL files of 64 MB, mostly zeros.
_BASE_BUDGET = 1 << 30
_BUDGET_RATIO = 20  # further bytes that may be unpacked for each byte of input
_DATABASE_SLACK = 128 << 20  # bytes by which a live database file may exceed its declared size
_MAX_TAR_HEADER = 1 << 20  # bytes, with long names and extended attributes
_MAX_NAME = 4096  # characters
_MAX_ZIP_DIRECTORY = 4 << 20  # bytes
_MAX_MEMORY = 512 << 20  # bytes of heap
_PR_SET_NO_NEW_PRIVS = 38
_LISTED = 10  # the most file names that one message lists
_ZSTD_EXIT = 30.0  # seconds
# The files that continue a member's `snap/db`: its log, and databases received from the leader.
_LOG_FILE = re.compile(r"(.*/)?(?:wal/[0-9a-f-]{33}\.wal|snap/[0-9a-f]{16}\.snap\.db)", re.DOTALL)
# What an interrupted defragmentation or download leaves behind.
_LEFTOVER = re.compile(r"(.*/)?snap/(?:db\.)?tmp[.0-9]*", re.DOTALL)
# A delta snapshot of Gardener's etcd-backup-restore: its first and last revision, and its time.
_DELTA = re.compile(r"(?:.*/)?Incr-[0-9]+-([0-9]{1,19})-[0-9]+(?:\.\w+)*", re.DOTALL)

# The first match wins, so keep these sorted by offset. A compressor copies data that it cannot
# shrink, so a compressed file may also match the signature of its content.
_SIGNATURES = (
    ("gzip", 0, b"\x1f\x8b\x08"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
    ("zstd", 0, b"\x50\x2a\x4d\x18"),  # pzstd starts with a skippable frame
    ("xz", 0, b"\xfd7zXZ\x00"),
    ("zip", 0, b"PK\x03\x04"),
    ("zip", 0, b"PK\x05\x06"),  # without entries
    ("bzip2", 4, b"1AY&SY"),
    ("bolt", bbolt.PAGE.size, bbolt.MAGIC.to_bytes(4, "little")),
    ("tar", 257, b"ustar"),
)
_DECOMPRESSORS: dict[str, Callable[[Any], Any]] = {
    "gzip": gzip.open,
    "xz": lzma.open,
    "bzip2": bz2.open,
}
# What the standard library raises for malformed input.
_MALFORMED = (
    EOFError, IndexError, NotImplementedError, OSError, OverflowError, RecursionError, ValueError,
    lzma.LZMAError, struct.error, tarfile.TarError, zipfile.BadZipFile, zlib.error,
)  # fmt: skip


class UnpackReason(enum.Enum):
    """Why no database was extracted."""

    DAMAGED = "damaged"
    UNSUPPORTED = "unsupported"
    LIMIT = "limit"
    TOO_LARGE = "too-large"
    NO_ROOM = "no-room"
    NO_DATABASE = "no-database"
    ETCD2 = "etcd2"
    SEVERAL = "several"
    FAILED = "failed"


class UnpackError(errors.SnapshotError):
    """No database was extracted.

    For `UnpackReason.TOO_LARGE`, `size` is the bytes that the database declares.
    """

    def __init__(self, reason: UnpackReason, message: str, size: int = 0) -> None:
        super().__init__(message)
        self.reason = reason
        self.size = size


class UnpackLimits(msgspec.Struct, frozen=True):
    """Bounds for one extraction, in bytes.

    Attributes:
        room: how much may be on the disk at any time.
        database: the largest database to accept.
    """

    room: int
    database: int


class ExtractedDatabase(msgspec.Struct, frozen=True):
    """The database that was extracted.

    Attributes:
        name: its name in the archive or folder, "" if the input was only compressed.
        archived: it was in an archive or a folder.
        last_delta: the highest `delta_revision` among the files beside it.
    """

    name: str
    archived: bool
    last_delta: int = 0


def detect_format(head: bytes) -> str:
    """Return the format of a file that starts with `head`, or "" if it is unknown."""
    return next((name for name, at, magic in _SIGNATURES if head.startswith(magic, at)), "")


def is_wal(name: str) -> bool:
    """Return whether a file name is that of etcd's write-ahead log."""
    return name.endswith(".wal")


def delta_revision(name: str) -> int:
    """Return the last revision of a Gardener delta snapshot, or 0 for any other file name."""
    return int(match[1]) if (match := _DELTA.fullmatch(name)) else 0


def list_names(names: Sequence[str]) -> str:
    """Join the first few file names for a message, and say how many more there are."""
    shown = ", ".join(untrusted.printable(name[-120:], 120) for name in names[:_LISTED])
    return shown + (f" and {len(names) - _LISTED} more" if len(names) > _LISTED else "")


def etcd2_error(label: str) -> UnpackError:
    """Return the error for a data directory without v3 keys."""
    return UnpackError(
        UnpackReason.ETCD2,
        f"{label} holds only etcd 2 data: it has a write-ahead log, but no v3 database with keys. "
        "Only v3 data can be restored. On the classic charm, run "
        f"{juju_run.quoted('UNIT', 'snapshot keys-version=v3')}",
    )


def extract(
    label: str,
    sources: Sequence[tuple[str, int]],
    directory: pathlib.Path,
    limits: UnpackLimits,
) -> ExtractedDatabase:
    """Write the only etcd database in `sources` to `directory / DATABASE`.

    `label` is what the operator calls the input. `sources` has the name and descriptor of each
    file in a folder, or of one file with the name "". `directory` must be empty. The caller
    removes it, also after an error.

    Raises:
        UnpackError: there is not exactly one etcd database, or the input cannot be read.
    """
    input_size = sum(os.fstat(descriptor).st_size for _, descriptor in sources)
    search = _Search(label, directory, limits, _BASE_BUDGET + _BUDGET_RATIO * input_size)
    try:
        for name, descriptor in sources:
            search.scan_file(descriptor, name)
    except UnpackError:
        if len(search.databases) < 2:  # with several databases, `result` raises a better error
            raise
    return search.result()


class _Reader:
    """A forward-only stream that reports how much is read from it.

    Attributes:
        position: bytes returned so far.
        ceiling: reading beyond this position raises `tarfile.ReadError`. None for no limit.
    """

    def __init__(self, source: IO[bytes], charge: Callable[[int], None]) -> None:
        self._source = source
        self._charge = charge
        self._peeked = b""
        self.position = 0
        self.ceiling: int | None = None

    def peek(self) -> bytes:
        """Return the first `HEAD_BYTES` bytes without consuming them. Call it before `read`."""
        while (wanted := HEAD_BYTES - len(self._peeked)) and (block := self._source.read(wanted)):
            self._peeked += block
        return self._peeked

    def read(self, size: int = _CHUNK) -> bytes:
        """Return up to `size` bytes. The result is shorter only at the end of the stream."""
        block = self._peeked[:size]
        self._peeked = self._peeked[size:]
        if len(block) < size:
            block += self._source.read(size - len(block))
        self.position += len(block)
        self._charge(len(block))
        if self.ceiling is not None and self.position > self.ceiling:
            raise tarfile.ReadError("a header is too large")
        return block

    def drain(self) -> None:
        """Read to the end, where compressed formats verify their checksums."""
        while self.read():
            pass


class _InputFile(io.BufferedReader):
    """A file on the disk that rejects very large reads, to limit memory use.

    `zipfile` loads an archive's whole directory with a single read.
    """

    def read(self, size: int | None = -1, /) -> bytes:
        if size is not None and size > _MAX_ZIP_DIRECTORY:
            raise MemoryError
        return super().read(size)


class _Search:
    """A search for etcd databases in an input that may have nested archives and compression.

    Attributes:
        databases: names of the etcd databases seen so far. Only the first is kept on disk.
    """

    def __init__(
        self, label: str, directory: pathlib.Path, limits: UnpackLimits, budget: int
    ) -> None:
        self._label = label
        self._directory = directory
        self._limits = limits
        self._budget = budget
        self._room = limits.room
        self._entries = 0
        self._archived = False
        self._other_files: list[str] = []
        self._explanation = ""  # for the first of those files that `wrong_file` recognises
        self._skipped_links = False
        self._has_wal = False
        self._last_delta = 0
        self._logs: dict[str, pathlib.Path] = {}  # extracted logs, by member folder in the input
        self.databases: list[str] = []

    def scan_file(self, descriptor: int, name: str) -> None:
        """Search an open regular file."""
        self._archived = self._archived or bool(name)
        with _InputFile(io.FileIO(descriptor, closefd=False)) as file:
            self._scan(file, name, 0)

    def result(self) -> ExtractedDatabase:
        """Return the database that the search found.

        If it did not find exactly one usable database, raise an `UnpackError` that describes what
        the input holds instead.
        """
        if len(self.databases) > 1:
            raise UnpackError(
                UnpackReason.SEVERAL,
                f"{self._label} holds several etcd databases: {list_names(self.databases)}. Give "
                "the path of the database that you want. If it is in an archive, extract it first",
            )
        if self._has_wal and not self.databases:
            raise etcd2_error(self._label)
        if not self.databases:
            names = [name for name in self._other_files if name]
            seen = f". It holds only {list_names(names)}" if names else ""
            links = " (links are not followed)" if self._skipped_links else ""
            raise UnpackError(
                UnpackReason.NO_DATABASE,
                f"{self._label} holds no etcd database{seen}{links}{self._explanation}",
            )
        for member, folder in self._logs.items():
            if self.databases[0] == f"{member}snap/db":
                folder.rename(self._directory / LOGS)
            else:
                shutil.rmtree(folder)
        return ExtractedDatabase(
            untrusted.printable(self.databases[0][-200:], 200), self._archived, self._last_delta
        )

    def _scan(self, source: IO[bytes], name: str, depth: int) -> None:
        """Search one stream, whatever its format."""
        if depth > MAX_DEPTH:
            raise self._over_limit(f"it nests more than {MAX_DEPTH} archives")
        reader = _Reader(source, self._charge)
        with self._reading(name):
            kind = detect_format(reader.peek())
            self._has_wal |= is_wal(name)
            self._last_delta = max(self._last_delta, delta_revision(name))
            if log := _LOG_FILE.fullmatch(name):
                self._take_log(reader, log[1] or "", name, depth)
            elif not kind or _LEFTOVER.fullmatch(name):
                self._other_files.append(name)
                if not self._explanation and (what := wrong_file.describe(reader.peek())):
                    self._explanation = f". {list_names([name or 'Its content'])} {what}"
            elif kind == "bolt":
                self._take_database(reader, name, depth)
            elif kind == "tar":
                self._scan_tar(reader, name, depth)
            elif kind in _DECOMPRESSORS:
                with _DECOMPRESSORS[kind](reader) as inner:
                    self._scan(inner, name, depth + 1)
            else:
                with self._as_file(source, reader, depth) as file:
                    (self._scan_zip if kind == "zip" else self._scan_zstd)(file, name, depth)

    @contextlib.contextmanager
    def _as_file(self, source: IO[bytes], reader: _Reader, depth: int) -> Generator[_InputFile]:
        """Yield a stream as a file, which `zipfile` and `zstd` need."""
        if isinstance(source, _InputFile):
            yield source
            return
        path = self._directory / f"nested-{depth}"
        self._write(reader, path)
        with _InputFile(io.FileIO(path)) as file:
            yield file
        self._discard(path)

    def _scan_zstd(self, file: _InputFile, name: str, depth: int) -> None:
        """Search the output of the `zstd` program. Python has no zstd module before 3.14."""
        if (program := processes.which("zstd")) is None:
            raise UnpackError(
                UnpackReason.UNSUPPORTED,
                "zstd is not installed on this unit. Run `sudo apt install zstd` there",
            )
        os.lseek(file.fileno(), 0, os.SEEK_SET)
        command = [str(program), "-q", "-d", "-c"]
        with processes.start(command, stdin=file.fileno(), stdout=processes.PIPE) as process:
            output = cast("IO[bytes]", process.stdout)
            self._scan(output, name, depth + 1)
            # The search stops early in a file that is of no interest.
            if not output.read(1) and process.wait(_ZSTD_EXIT):
                raise ValueError("zstd cannot decompress it")

    def _scan_tar(self, reader: _Reader, name: str, depth: int) -> None:
        reader.ceiling = _MAX_TAR_HEADER
        with tarfile.open(fileobj=cast("IO[bytes]", reader), mode="r|") as tar:
            while (member := tar.next()) is not None:
                inner_name = self._enter(name, member.name)
                reader.ceiling = None
                content = tar.extractfile(member) if member.isreg() else None
                if content is not None:
                    self._scan(content, inner_name, depth + 1)
                self._skipped_links |= member.issym() or member.islnk()
                # The next header is at `tar.offset`. Reject a huge entry without reading it.
                self._check_budget(tar.offset - reader.position)
                reader.ceiling = tar.offset + _MAX_TAR_HEADER
        reader.ceiling = None
        reader.drain()

    def _scan_zip(self, file: _InputFile, name: str, depth: int) -> None:
        with zipfile.ZipFile(file) as archive:
            for member in archive.infolist():
                inner_name = self._enter(name, member.filename)
                if stat.S_ISLNK(member.external_attr >> 16):
                    self._skipped_links = True
                elif not member.is_dir():
                    self._check_zip_method(member)
                    with archive.open(member) as content:
                        self._scan(content, inner_name, depth + 1)

    def _check_zip_method(self, member: zipfile.ZipInfo) -> None:
        """Reject a zip entry that is encrypted, or compressed with a method other than deflate.

        For the other methods, `zipfile` does not limit how much data one read decompresses.
        """
        encrypted = member.flag_bits & 1
        if encrypted or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
            what = "is encrypted" if encrypted else "uses a zip compression other than deflate"
            raise UnpackError(
                UnpackReason.UNSUPPORTED,
                f"{self._label} {what}. Extract the snapshot yourself first",
            )

    def _take_database(self, reader: _Reader, name: str, depth: int) -> None:
        if len(self.databases) > 1:  # the search has failed, so only collect names for the error
            self.databases.append(name)
            return
        _, _, page_size, _, _, _, _, pages, _, _ = bbolt.META.unpack_from(
            reader.peek(), bbolt.PAGE.size
        )
        size = page_size * pages
        if size > self._limits.database:
            message = f"{self._describe(name)} declares a database size of {size >> 20} MiB"
            raise UnpackError(UnpackReason.TOO_LARGE, message, size)
        # Raise the budget of bytes that may be unpacked. The database's bytes count against it
        # once for the database itself, and again for each archive or compression layer around it.
        credit = size * (depth + 1)
        self._budget += credit
        path = self._directory / "candidate.db"
        self._write(reader, path, size + _DATABASE_SLACK)
        if _is_foreign(path):
            self._budget -= credit
            self._other_files.append(name)
        else:
            self.databases.append(name)
            if len(self.databases) == 1:
                path.rename(self._directory / DATABASE)
                return
        self._discard(path)

    def _take_log(self, reader: _Reader, member: str, name: str, depth: int) -> None:
        """Extract a log file. Like a database, its data is limited only by the disk."""
        folder = self._logs.setdefault(member, self._directory / f"{LOGS}-{len(self._logs)}")
        with self._writing():
            folder.mkdir(exist_ok=True)
        self._write(reader, folder / posixpath.basename(name), credit=depth + 1)

    def _write(
        self, reader: _Reader, path: pathlib.Path, most: int | None = None, credit: int = 0
    ) -> None:
        """Write a stream of at most `most` bytes to a file.

        Each byte of data adds `credit` bytes to the budget. If `credit` is not 0, blocks of zeros
        earn nothing and become holes in the file.
        """
        with self._writing():
            file = path.open("wb")
        with file:
            while block := reader.read():
                if most is not None and reader.position > most:
                    raise self._over_limit("a database is far larger than its header declares")
                if credit and block.count(0) == len(block):
                    with self._writing():
                        file.truncate(file.seek(len(block), os.SEEK_CUR))
                    continue
                self._budget += credit * len(block)
                self._room -= len(block)
                with self._writing():
                    if self._room < 0:
                        raise OSError(0, f"only {self._limits.room >> 20} MiB are available")
                    file.write(block)
                    file.flush()

    def _discard(self, path: pathlib.Path) -> None:
        self._room += path.stat().st_size
        path.unlink()

    def _enter(self, archive: str, entry: str) -> str:
        """Count an entry of an archive, and return its name for messages."""
        self._entries += 1
        if self._entries > MAX_ENTRIES:
            raise self._over_limit(f"it has more than {MAX_ENTRIES} entries")
        self._archived = True
        entry = entry.removeprefix("./")[-_MAX_NAME:]
        return f"{archive}/{entry}" if archive else entry

    def _charge(self, size: int) -> None:
        self._check_budget(size)
        self._budget -= size

    def _check_budget(self, size: int) -> None:
        if size > self._budget:
            raise self._over_limit("it expands to far more than an etcd database needs")

    def _over_limit(self, why: str) -> UnpackError:
        return UnpackError(
            UnpackReason.LIMIT,
            f"{self._label} was not unpacked: {why}. If you trust the file, extract the snapshot "
            "yourself first",
        )

    def _describe(self, name: str) -> str:
        return f"{untrusted.printable(name[-200:], 200)} in {self._label}" if name else self._label

    @contextlib.contextmanager
    def _reading(self, name: str) -> Generator[None]:
        try:
            yield
        except MemoryError as error:
            raise self._over_limit("reading it needs too much memory") from error
        except _MALFORMED as error:
            why = untrusted.printable(str(error) or type(error).__name__, 200)
            raise UnpackError(
                UnpackReason.DAMAGED,
                f"{self._describe(name)} is damaged or incomplete ({why}). Copy it again",
            ) from error

    @contextlib.contextmanager
    def _writing(self) -> Generator[None]:
        try:
            yield
        except OSError as error:
            raise UnpackError(
                UnpackReason.NO_ROOM,
                f"{self._label} cannot be unpacked on etcd's data disk: {error.strerror}. Free "
                "some space and try again",
            ) from error


def _is_foreign(path: pathlib.Path) -> bool:
    """Return whether a bolt database belongs to a program other than etcd.

    That is the case if the file is readable but has no etcd v3 store. A damaged file is treated as
    etcd's, so that verification reports the damage.
    """
    try:
        with bbolt.File(path) as file:
            return file.bucket(b"key") is None or file.bucket(b"meta") is None
    except FormatError:
        return False


def _confine(room: int, user: Sequence[int] | None) -> None:
    """Limit this process's memory and file sizes, and switch to `user` (uid and gid), if any."""
    codecs.lookup("cp437")  # `zipfile` would import it later, perhaps without permission
    resource.setrlimit(resource.RLIMIT_DATA, (_MAX_MEMORY, _MAX_MEMORY))
    resource.setrlimit(resource.RLIMIT_FSIZE, (room, room))
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    if user is not None:
        uid, gid = user
        os.setgroups([])
        os.setgid(gid)
        os.setuid(uid)


def main() -> int:
    """Serve the JSON request on standard input, and print the result as JSON."""
    request = json.load(sys.stdin)
    limits = UnpackLimits(**request["limits"])
    processes.PATH = os.environ["PATH"]
    os.fchdir(request["directory"])
    _confine(limits.room, request["user"])
    try:
        found = extract(request["label"], request["sources"], pathlib.Path(), limits)
        answer = structs.asdict(found)
    except UnpackError as error:
        answer = {"reason": error.reason.value, "message": str(error), "size": error.size}
    json.dump(answer, sys.stdout)
    return 0


if __name__ == "__main__":
    sys.exit(main())
