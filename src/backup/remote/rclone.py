"""The one road out: everything that leaves for a remote goes through rclone, and only here.

A `Remote` is a folder on anything rclone speaks to. Its configuration, which holds credentials,
reaches rclone as an anonymous memory file (`memfd`) inherited by that one process: it is on no
disk, on no command line and in no log. What a store sends is read by a user without any rights
(`processes.WORKER`), who reaches our files and folders through what is open for it alone. Memory
is bounded independently of the size of what is moved; nothing is read into this process but what
`get_bytes` and `list` return.

rclone's own comparison by MD5 is off: the ETag of a store that encrypts by itself is none, and
whether what is stored is what was sent our own SHA-256 says.

Works with rclone 1.60 (Debian 12 and 13) and later.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import secrets
import time
from collections.abc import Callable
from typing import IO, TYPE_CHECKING

from backup.remote import error_map, lsjson, mirror
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from backup.remote.mirror import EndlessError
from backup.remote.process import Process
from machine import files, processes
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Sequence

Progress = Callable[[int, int], None]
"""Called with (bytes done, bytes in all or 0 when unknown), about once a second."""
_LISTING = 64 << 20  # bytes of a listing: some 300,000 objects
_PATIENCE = 5  # objects that do not end
_ATTEMPTS = 4  # connections in a row that a download does not get on with
_GETS_ON = 1 << 20  # bytes
_LONG = 1800.0  # seconds that many small requests may take
_LONGEST = 80  # characters of a name that is made longer: `crypt` needs twice as many
_UNCOMPARED = ("--ignore-checksum",)  # by MD5: sizes are compared all the same
UPLOADS = ("--no-check-dest", "--copy-links", *_UNCOMPARED)
"""Options of every upload: each object has a name of its own."""
_UPLOAD = ("copyto", *UPLOADS)
_LIST = ("lsjson", "--files-only", "--no-mimetype", "--use-server-modtime")
_OLD_PROBES = (  # a probe of today may belong to a check that another unit is running
    *("--max-depth", "1", "--include", "/.probe-" + "[0-9a-f]" * 16),
    *("--min-age", "24h", "--use-server-modtime"),
)
_NO_ACCESS = (error_map.Kind.UNREACHABLE, error_map.Kind.TIMEOUT, error_map.Kind.CA)
_FEW = 1000  # objects: up to this many are requested by name, without a listing of their folder


class Remote(Process):
    """A folder on a remote."""

    def paced(self, pace: float) -> Remote:
        """This folder, filled and read at so many bytes per second where nothing limits it yet."""
        if self.settings.bandwidth:
            return self
        settings = dataclasses.replace(self.settings, bandwidth=f"{pace / 1024:.0f}K")
        return Remote(settings, self._binary, self._client)

    def child(self, folder: str) -> Remote:
        """The remote's folder of that name."""
        path = _join(self.settings.path, folder)
        return Remote(
            dataclasses.replace(self.settings, path=path), self._binary, client=self._client
        )

    def check(self) -> str:
        """Write a small object, read it back, delete it.

        Returns:
            Why the object stays where the store does not let it be deleted, "" where it does: what
            is stored there is as good.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        name = f".probe-{secrets.token_hex(8)}"
        try:
            self._write_and_read_probe(name)
        except RemoteError as error:
            # Do not wait for the same failure again. A later check removes what stays behind.
            if error.kind not in _NO_ACCESS:
                with contextlib.suppress(RemoteError):
                    self._run(["delete", *self._select(name)])  # needs no right to read it
            raise
        try:
            self.delete(name)
        except RemoteError as error:
            if error.stays:
                return str(error)
            raise RemoteError(
                error.kind, f"{self.words} does not let objects be deleted: {error}"
            ) from error
        with contextlib.suppress(RemoteError):
            self._run(["delete", *_OLD_PROBES, self._path("")])
        return ""

    def _write_and_read_probe(self, name: str) -> None:
        content = secrets.token_hex(32).encode()
        try:
            self.put_bytes(name, content)
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND or not self._make_bucket():
                raise
            self.put_bytes(name, content)
        try:
            back = self.get_bytes(name)
        except RemoteError as error:
            if error.kind is error_map.Kind.TOOL:
                raise
            message = f"{self.words} takes objects but does not give them back: {error}"
            if error.kind is error_map.Kind.ARCHIVED:
                message = (
                    f"{self.words} puts new objects in an archive storage class, so backups could "
                    "not be read back. Choose a class such as STANDARD"
                )
            raise RemoteError(error.kind, message) from error
        if back != content:
            raise RemoteError(
                error_map.Kind.CORRUPT, f"{self.words} gives back other bytes than it took"
            )

    def put(
        self,
        local: pathlib.Path,
        name: str,
        progress: Progress | None = None,
    ) -> None:
        """Upload a file; given up after 300 s without a byte moved.

        A store that locks what it has refuses it where it came there before, and nobody heard.

        Args:
            local: what to upload, in a folder that nobody else can enter.
            name: its name on the remote, relative to this folder, which no other content has.
            progress: told how far it is.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        total = local.stat().st_size

        def tell(done: int) -> None:
            if progress:
                progress(min(done, total), total)

        with local.open("rb") as file:
            os.fchmod(file.fileno(), 0o644)  # its folder is ours alone
            try:
                with self._placed(name) as first:
                    self._transfer(
                        [*_UPLOAD, remote_process.through(file.fileno()), self._path(first)],
                        stdout=processes.DEVNULL,
                        tell=tell,
                        descriptors=(file.fileno(),),
                    )
            except RemoteError as error:
                stored = self.find(name) if error.stays else None
                if stored is None or stored.size != total:
                    raise
        tell(total)

    def get(
        self,
        name: str,
        local: pathlib.Path,
        size: int | None = None,
        largest: int | None = None,
    ) -> None:
        """Download to a file, through `<local>.part`, going on where a lost connection left off.

        A `.part` that an earlier call left is continued. The content is for the caller to check:
        a download that fails its check was continued from a foreign `.part`, or is damaged.

        Args:
            name: on the remote, relative to this folder.
            local: what to write; it appears complete, or not at all. It is not flushed to the
                disk: what a restore only reads once need not wait for that.
            size: bytes expected, None when unknown.
            largest: bytes at most, where the size is unknown; None for any number.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        most = largest if size is None else size
        part = local.with_name(local.name + ".part")
        with part.open("ab") as target:
            if most is not None and target.tell() > most:
                target.truncate(0)
            attempt = 0
            while (before := os.fstat(target.fileno()).st_size) != size:
                attempt += 1
                try:
                    self._get_from(name, target, before, most)
                    got = os.fstat(target.fileno()).st_size
                    if size is not None and got < size:
                        raise RemoteError(
                            error_map.Kind.CORRUPT,
                            f"{name} on {self.words} ends after {got} of {size} bytes",
                        )
                    break
                except RemoteError as error:
                    if os.fstat(target.fileno()).st_size - before >= _GETS_ON:
                        attempt = 1
                    if not error.passing or attempt == _ATTEMPTS:
                        raise
                    time.sleep(min(2.0 ** (attempt - 1), 8.0))
            got = os.fstat(target.fileno()).st_size
            if most is not None and got > most:
                target.truncate(0)
                raise RemoteError(
                    error_map.Kind.CORRUPT,
                    f"{name} on {self.words} is longer than its {most} bytes",
                )
        part.replace(local)

    def _get_from(self, name: str, target: IO[bytes], offset: int, most: int | None) -> None:
        command = ["cat", "--offset", str(offset)]
        if most is not None:  # one byte more shows that it is longer
            command += ["--count", str(most - offset + 1)]

        def size() -> int:
            return os.fstat(target.fileno()).st_size

        def download(source: Sequence[str]) -> bool:
            self._transfer([*command, *source], stdout=target.fileno(), moved=size)
            return size() > offset

        self._download(name, download)

    def _download(self, name: str, download: Callable[[Sequence[str]], bool]) -> None:
        """Download an object by its path, or through a listing if that returns no data.

        rclone sends HEAD to learn whether a path is an object. If HEAD fails for any reason, it
        treats the path as an empty folder, and `cat` succeeds without output.

        Args:
            name: the object.
            download: runs `cat` with the given source arguments, and returns whether data came.

        Raises:
            RemoteError: of kind NOT_FOUND if the object does not exist.
        """
        if download([self._path(name)]):
            return
        if self.find(name) is None:
            raise RemoteError(error_map.Kind.NOT_FOUND, f"{self.words} has no {name}")
        download(self._select(name))

    def put_bytes(self, name: str, data: bytes) -> None:
        """Upload a small object.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        # `rcat` leaves out the MD5 that a bucket with object lock asks for.
        with self._placed(name) as first:
            self._run([*_UPLOAD, remote_process.through(0), self._path(first)], data=data)

    @contextlib.contextmanager
    def _placed(self, name: str) -> Generator[str]:
        """The name to upload an object by; it gets its own one afterwards.

        In a folder of this machine others may have laid a link of that name: rclone before 1.63
        would write to where it leads, as root. A rename takes its place.
        """
        if not self.settings.folders:
            yield name
            return
        first = f"{name[:_LONGEST]}.{secrets.token_hex(4)}.partial"
        try:
            yield first
            move = ["moveto", "--no-check-dest", self._path(first), self._path(name)]
            self._run(move, timeout=_LONG)
        except RemoteError:
            with contextlib.suppress(RemoteError):
                self.delete(first)
            raise

    def get_bytes(self, name: str, limit: int = remote_process.LIMIT) -> bytes:
        """Download a small object, at most `limit` bytes of it.

        Raises:
            RemoteError: what is wrong, in one sentence; of kind NOT_FOUND when it is not there.
        """
        data = bytearray()

        def download(source: Sequence[str]) -> bool:
            data.extend(self._run(["cat", "--count", str(limit), *source]))
            return bool(data)

        self._download(name, download)
        return bytes(data)

    def list(self, prefix: str = "") -> tuple[lsjson.Entry, ...]:
        """Return all objects below a folder, sorted by name. An absent folder is empty.

        To learn whether a single object exists, use `find`.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        return self._list(["--recursive", self._path(prefix)])

    def find(self, name: str) -> lsjson.Entry | None:
        """Return an object's entry, or None if a listing of its folder does not contain it.

        A listing is slower than HEAD, but rclone reports a failed HEAD as "no such object".

        Raises:
            RemoteError: the folder cannot be listed, so the object may exist.
        """
        return next(iter(self._list(self._select(name))), None)

    def scan(self, prefix: str, on_entry: Callable[[lsjson.Entry], object]) -> None:
        """Call `on_entry` for each object below a folder, in any order. An absent folder is empty.

        Unlike `list`, this does not hold the listing in memory, and accepts one of any size.

        Raises:
            RemoteError: the listing failed, and `on_entry` may have seen only a part of it.
        """
        count, deadline = 0, time.monotonic() + _LONG

        def progress() -> int:
            """Return a number that changes while entries arrive, until the deadline."""
            return count if time.monotonic() < deadline else -1

        def on_line(line: bytes) -> None:
            nonlocal count
            if entry := lsjson.read_line(line):
                count += 1
                on_entry(entry)

        command = [*_LIST, "--recursive", self._path(prefix)]
        try:
            self._run(command, timeout=remote_process.SHORT * 4, check=progress, on_line=on_line)
        except OutsideError as error:
            raise self._malformed_listing(error) from error
        except RemoteError as error:
            if count or not error.folder_absent:
                raise

    def _list(self, source: Sequence[str]) -> tuple[lsjson.Entry, ...]:
        try:
            raw = self._run([*_LIST, *source], timeout=remote_process.SHORT * 4, limit=_LISTING)
            return lsjson.read(raw, _LISTING)
        except OutsideError as error:
            raise self._malformed_listing(error) from error
        except RemoteError as error:
            if error.folder_absent:
                return ()
            raise

    def _malformed_listing(self, error: OutsideError) -> RemoteError:
        return RemoteError(
            error_map.Kind.OTHER, f"the listing of {self.words} cannot be understood: {error}"
        )

    def _select(self, name: str) -> Sequence[str]:
        """Return the arguments that make rclone pick one object from a listing of its folder."""
        folder, _, leaf = name.rpartition("/")
        pattern = re.sub(r"([\\*?\[\]{}])", r"\\\1", leaf)
        return ["--max-depth", "1", "--include", f"/{pattern}", self._path(folder)]

    def refuse_unseen(self) -> None:
        """Refuse what `list` takes for an empty folder: one that is not there, or hides all names.

        A store that is new is there once something was written to it. Not so a folder of this
        machine: its disk may have to be mounted.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        said: list[str] = []
        command = ["lsf", "--max-depth", "1", "-vv", self._path("")]
        try:
            listed = self._run(command, limit=_LISTING, heed=said.append)
        except RemoteError as error:
            if not error.folder_absent:
                raise
            if self.settings.folders:
                raise RemoteError(
                    error.kind, f"{self.words} is not there: mount it, or make that folder"
                ) from error
            self.check()
        else:
            if not listed.strip() and "undecryptable" in said[0]:
                raise RemoteError(
                    error_map.Kind.CONFIG,
                    f"{self.words} has names that the password in rclone-config does not decrypt",
                )

    def mirror(self, pattern: str, local: pathlib.Path, largest: int) -> None:
        """Copy small objects directly in this folder to a local one, only those that changed.

        What cannot be read is not there afterwards, and is no error as long as others were. It is
        given up when no further object comes: a folder may hold the manifests of years.

        Args:
            pattern: which names, such as `*.json`.
            local: where to, in a folder that nobody else can enter; objects that are gone from
                the remote stay here.
            largest: bytes; larger ones are left out, and so are those that do not end there.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        endless: list[str] = []
        while len(endless) < _PATIENCE:
            command = [*mirror.arguments(pattern, largest, endless), *_UNCOMPARED]
            try:
                longer = self._mirror(command, local, largest)
            except RemoteError as error:
                if error.kind is not error_map.Kind.ARCHIVED:
                    raise
                return  # rclone has copied the other objects
            if not longer:
                return
            endless.append(longer)
        raise RemoteError(error_map.Kind.CORRUPT, f"{self.words} sends objects that do not end")

    def get_all(self, names: Sequence[str], local: pathlib.Path, largest: int) -> None:
        """Download objects directly in this folder, several at a time; see `mirror`.

        However long they take: it is given up when no byte moves any more. What is in the local
        folder already may be larger than any of them.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        command = ["copy", "--transfers", "8", *_UNCOMPARED, *_named_on_stdin(names)]
        largest = max([largest, *(path.stat().st_size for path in local.iterdir())])
        if names and (longer := self._mirror(command, local, largest, "\n".join(names).encode())):
            raise RemoteError(error_map.Kind.CORRUPT, f"{longer} on {self.words} does not end")

    def put_all(self, names: Sequence[str], local: pathlib.Path) -> None:
        """Upload files of a folder directly to this one, to a store several at a time.

        Args:
            names: which files.
            local: where they are, in a folder that nobody else can enter.

        Raises:
            RemoteError: some were not stored; what is wrong, in one sentence.
        """
        if self.settings.folders:
            for name in names:
                self.put(local / name, name)
            return
        command = ["copy", "--transfers", "8", "--no-check-dest", *_UNCOMPARED]
        command += ["--files-from-raw", "-"]
        with files.folder(local) as folder:
            self._run(
                [*command, remote_process.through(folder), self._path("")],
                "\n".join(names).encode(),
                _LONG,
                descriptors=(folder,),
            )

    def _mirror(
        self, command: list[str], local: pathlib.Path, largest: int, data: bytes = b""
    ) -> str:
        """Copy once; the name of an object that did not end, "" for none."""

        def check() -> int:
            size = mirror.refuse_endless(local, largest)
            # Whoever names objects waits for all of them, others while one after another comes.
            return size if data else len(os.listdir(local))

        try:
            with files.folder(local) as folder:
                os.fchmod(folder, 0o777)
                self._run(
                    [*command, self._path(""), remote_process.through(folder)],
                    data,
                    timeout=remote_process.SHORT * 4,
                    check=check,
                    descriptors=(folder,),
                )
        except EndlessError as error:
            return error.name
        except RemoteError as error:
            if error.kind is error_map.Kind.FULL:
                raise RemoteError(
                    error.kind, f"no room on this unit, or no quota there, to read {self.words}"
                ) from error
            # A reason that holds for some of them only.
            some = error.kind in (error_map.Kind.NOT_FOUND, error_map.Kind.CORRUPT)
            if not some and not (error.stays and any(local.iterdir())):
                raise
        return ""

    def delete(self, name: str) -> bool:
        """Delete one object; False when there was none.

        Raises:
            RemoteError: what is wrong, in one sentence.
        """
        try:
            self._run(["deletefile", self._path(name)])
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND:
                raise
            if self.find(name) is None:
                return False
            self._run(["delete", *self._select(name)])  # it exists, and only its HEAD failed
        return True

    def delete_all(self, names: Sequence[str]) -> None:
        """Delete objects below this folder, several at a time; those that are gone are no error.

        Raises:
            RemoteError: some may still be there; what is wrong, in one sentence.
        """
        if names:
            listed = "\n".join(names).encode()
            self._run(["delete", *_named_on_stdin(names), self._path("")], listed, _LONG)

    def abort_uploads(self, older: float) -> None:
        """Have an S3 store drop the parts of uploads that never ended.

        A killed rclone leaves them; they are in no listing, and cost as much as others. Where the
        credentials do not allow this, it is the bucket's lifecycle that does it.

        Args:
            older: seconds since they began, at least.
        """
        if self.settings.type != "s3":
            return
        with contextlib.suppress(RemoteError):
            self._run(["backend", "cleanup", self._path(""), "-o", f"max-age={older:.0f}s"])

    def _make_bucket(self) -> bool:
        if not self.settings.path.startswith("s3:"):
            return False
        bucket = self.settings.path.split("/", 1)[0]
        self._run(["mkdir", "--s3-no-check-bucket=false", bucket])
        return True

    def _path(self, name: str) -> str:
        return _join(self.settings.path, name)


def _named_on_stdin(names: Sequence[str]) -> list[str]:
    """Return the arguments that limit rclone to the objects named on its standard input.

    By default rclone lists their whole folder into memory, and an archive that cannot be pruned
    may have millions of segments. For many names, a listing still takes fewer requests.
    """
    by_name = ["--no-traverse", "--checkers", "8"] if len(names) <= _FEW else []
    return ["--files-from-raw", "-", *by_name]


def _join(path: str, name: str) -> str:
    name = name.strip("/")
    if not name:
        return path
    return path + name if path.endswith((":", "/")) else f"{path}/{name}"
