"""Read and write objects on a remote. All remote storage goes through rclone.

A `Remote` is a folder on any backend that rclone supports. Its configuration holds credentials, so
rclone inherits it as an in-memory file (`memfd`): it never appears on disk, on a command line or
in a log. Unless the remote needs local files, rclone runs as an unprivileged user
(`processes.WORKER`), and reaches our files only through inherited descriptors. Memory use does not
depend on the size of an object, except in `get_bytes` and `list`.

rclone's MD5 comparison is disabled, because a store with server-side encryption does not use the
MD5 as its ETag. The charm checks its own SHA-256 instead.

This works with rclone 1.60 and later.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import time
from collections.abc import Callable
from typing import IO, TYPE_CHECKING

from msgspec import structs

from backup.remote import error_map, lsjson
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from backup.remote.process import Process
from machine import files
from machine.untrusted import InputError
from machine.waiting import Backoff

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Generator, Sequence

Progress = Callable[[int, int], None]
"""Called about once a second with the bytes transferred and the total, or 0 if that is unknown."""
_Run = Callable[[list[str]], object]
_MAX_LISTING = 64 << 20  # bytes; about 300,000 objects
# `mirror` fails once this many objects have sent more data than the caller allows.
_MAX_OVERSIZED = 5
_ATTEMPTS = 4  # consecutive download attempts without progress
_MIN_PROGRESS = 1 << 20  # bytes that an attempt must download to count as progress
_BULK_TIMEOUT = 1800.0  # seconds for a command that makes many small requests
# Characters of an object's name that are kept in its temporary upload name. rclone's `crypt`
# backend doubles the length of a name.
_MAX_NAME_PREFIX = 80
_NO_MD5 = ("--ignore-checksum",)  # rclone still compares sizes
UPLOAD_OPTIONS = ("--no-check-dest", "--copy-links", *_NO_MD5)
"""Options for every upload. Object names are unique, so the destination need not be checked."""
_UPLOAD = ("copyto", *UPLOAD_OPTIONS)
_CREATE_BUCKET = "--s3-no-check-bucket=false"
_LIST = ("lsjson", "--files-only", "--no-mimetype", "--use-server-modtime")
# The rclone options that select test objects left by earlier calls of `Remote.check`. Recent test
# objects are excluded, because another unit may be running a check.
_OLD_PROBES = (
    *("--max-depth", "1", "--include", "/.probe-" + "[0-9a-f]" * 16),
    *("--min-age", "24h", "--use-server-modtime"),
)
_NO_ACCESS = (error_map.Kind.UNREACHABLE, error_map.Kind.TIMEOUT, error_map.Kind.CA)
_MAX_BY_NAME = 1000  # up to this many objects are requested by name, without listing their folder


class Remote(Process):
    """A folder on a remote.

    A method raises `RemoteError` if its request fails, unless it says otherwise. The name of an
    object is relative to this folder.
    """

    def with_rate_limit(self, rate: float) -> Remote:
        """Return a `Remote` for the same folder, limited to `rate` bytes per second.

        If a bandwidth limit is already configured, return this remote unchanged.
        """
        if self.settings.bandwidth:
            return self
        settings = structs.replace(self.settings, bandwidth=f"{rate / 1024:.0f}K")
        return Remote(settings, self._binary, self._client)

    def child(self, folder: str) -> Remote:
        """Return the remote for a subfolder."""
        path = _join(self.settings.path, folder)
        return Remote(structs.replace(self.settings, path=path), self._binary, self._client)

    def check(self) -> str:
        """Test the remote by writing, listing, reading and deleting a small object.

        Returns:
            The error message if the store refuses deletes, otherwise "". Such a store can still
            hold backups.

        Raises:
            RemoteError: the remote is not usable.
        """
        name = f".probe-{secrets.token_hex(8)}"
        try:
            self._write_and_read_probe(name)
        except RemoteError as error:
            # Remove the test object, unless the remote is unreachable and this would only time out
            # again. A later check removes old test objects.
            if error.kind not in _NO_ACCESS:
                with contextlib.suppress(RemoteError):
                    # Select the object from a listing, because deleting it that way works without
                    # permission to read it.
                    self._run(["delete", *self._select(name)])
            raise
        try:
            self.delete(name)
        except RemoteError as error:
            if error.protected:
                return str(error)
            raise RemoteError(
                error.kind, f"cannot delete objects from {self.location}: {error}"
            ) from error
        with contextlib.suppress(RemoteError):
            self._run(["delete", *_OLD_PROBES, self._path("")])
        return ""

    def _write_and_read_probe(self, name: str) -> None:
        content = secrets.token_hex(32).encode()
        try:
            self.put_bytes(name, content)
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND or not self.location.startswith("s3:"):
                raise
            self._run(["mkdir", _CREATE_BUCKET, self.location.partition("/")[0]])
            self.put_bytes(name, content)
        if self.find(name) is None:
            raise RemoteError(
                error_map.Kind.OTHER,
                f"{self.location} accepts uploads, but does not list them. Check that its "
                "endpoint names only the server, without a bucket",
            )
        try:
            back = self.get_bytes(name)
        except RemoteError as error:
            if error.kind is error_map.Kind.TOOL:
                raise
            message = f"{self.location} accepts uploads, but reading them back fails: {error}"
            if error.kind is error_map.Kind.ARCHIVED:
                message = (
                    f"{self.location} puts new objects in an archive storage class, from which "
                    "backups could not be read back. Choose a storage class such as STANDARD"
                )
            raise RemoteError(error.kind, message) from error
        if back != content:
            raise RemoteError(
                error_map.Kind.CORRUPT,
                f"{self.location} failed a test: the data that was read back differs from the "
                "data that was uploaded",
            )

    def put(self, local: pathlib.Path, name: str, progress: Progress | None = None) -> None:
        """Upload a file. The upload fails after 300 s without progress.

        If an attempt succeeds but its response is lost, a store with object lock rejects the
        retry. That rejection counts as success if the stored object has the right size.

        `local` is made world-readable, so its directory must be private. Never reuse `name` for
        other content.
        """
        total = local.stat().st_size
        sent = 0

        def report(done: int) -> None:
            nonlocal sent
            sent = done
            if progress:
                progress(min(done, total), total)

        with local.open("rb") as file:
            os.fchmod(file.fileno(), 0o644)  # for rclone's user; the directory is private
            try:
                self._upload(
                    file.fileno(),
                    name,
                    lambda command: self._transfer(
                        command, lambda: sent, on_stats=report, descriptors=(file.fileno(),)
                    ),
                )
            except RemoteError as error:
                stored = self.find(name) if error.protected else None
                if stored is None or stored.size != total:
                    raise
        report(total)

    def get(
        self, name: str, local: pathlib.Path, size: int | None = None, largest: int | None = None
    ) -> None:
        """Download an object to `<local>.part`, resuming after lost connections, then rename it.

        A `.part` file from an earlier call is resumed too. The caller must check the content: the
        object may be damaged, or the `.part` file may belong to another object.

        `local` appears only when it is complete, and is not synced to disk. `size` is the expected
        size in bytes. If that is unknown, `largest` is the maximum size, or None for no limit.
        """
        limit = largest if size is None else size
        part = local.with_name(local.name + ".part")
        with part.open("ab") as target:
            if limit is not None and target.tell() > limit:
                target.truncate(0)
            attempt = 0
            while (before := os.fstat(target.fileno()).st_size) != size:
                attempt += 1
                try:
                    self._get_from(name, target, before, limit)
                    got = os.fstat(target.fileno()).st_size
                    if size is not None and got < size:
                        raise RemoteError(
                            error_map.Kind.CORRUPT,
                            f"{name} on {self.location} is truncated: got {got} of {size} bytes",
                        )
                    break
                except RemoteError as error:
                    if os.fstat(target.fileno()).st_size - before >= _MIN_PROGRESS:
                        attempt = 1
                    if not error.transient or attempt == _ATTEMPTS:
                        raise
                    time.sleep(Backoff(1.0, 8.0).delay_after(attempt))
            got = os.fstat(target.fileno()).st_size
            if limit is not None and got > limit:
                target.truncate(0)
                raise RemoteError(
                    error_map.Kind.CORRUPT,
                    f"{name} on {self.location} is larger than the expected {limit} bytes",
                )
        part.replace(local)

    def _get_from(self, name: str, target: IO[bytes], offset: int, limit: int | None) -> None:
        command = ["cat", "--offset", str(offset)]
        if limit is not None:  # request one extra byte to detect an oversized object
            command += ["--count", str(limit - offset + 1)]

        def size() -> int:
            return os.fstat(target.fileno()).st_size

        def download(source: Sequence[str]) -> bool:
            self._transfer([*command, *source], size, stdout=target.fileno())
            return size() > offset

        self._download(name, download)

    def _download(self, name: str, download: Callable[[Sequence[str]], bool]) -> None:
        """Download an object by its path, or else by selecting it from a listing of its folder.

        rclone sends a HEAD request to learn whether a path is an object. If that request fails for
        any reason, rclone treats the path as an empty folder, and `cat` succeeds without output.
        `download` runs `cat` with the given source arguments, and returns whether data came.

        Raises:
            RemoteError: of kind NOT_FOUND if the object does not exist.
        """
        if download([self._path(name)]):
            return
        if self.find(name) is None:
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{name} does not exist on {self.location}"
            )
        download(self._select(name))

    def put_bytes(self, name: str, data: bytes) -> None:
        """Upload a small object."""
        # Do not use `rcat`: it omits the Content-MD5 header that buckets with object lock require.
        self._upload(0, name, lambda command: self._run(command, data=data))

    def _upload(self, descriptor: int, name: str, run: _Run) -> None:
        """Call `run` with the command that uploads rclone's file descriptor as an object.

        A missing S3 bucket is created, unless the configuration sets `no_check_bucket`.
        """
        with self._upload_name(name) as upload_name:
            command = [*_UPLOAD, remote_process.fd_path(descriptor), self._path(upload_name)]
            try:
                run(command)
            except RemoteError as error:
                store = self.settings.store_options
                may_create = store.get("type") == "s3" and "no_check_bucket" not in store
                if error.kind is not error_map.Kind.NOT_FOUND or not may_create:
                    raise
                run([*command, _CREATE_BUCKET])

    @contextlib.contextmanager
    def _upload_name(self, name: str) -> Generator[str]:
        """Yield the name to upload to, and rename the object to `name` afterwards if necessary.

        A temporary name is used if the remote is a local folder, where another user may have
        created a symlink called `name`. rclone before 1.63 would follow that link and write to its
        target as root. A rename replaces the link instead.
        """
        if not self.settings.local_folders:
            yield name
            return
        upload_name = f"{name[:_MAX_NAME_PREFIX]}.{secrets.token_hex(4)}.partial"
        try:
            yield upload_name
            move = ["moveto", "--no-check-dest", self._path(upload_name), self._path(name)]
            self._run(move, timeout=_BULK_TIMEOUT)
        except RemoteError:
            with contextlib.suppress(RemoteError):
                self.delete(upload_name)
            raise

    def get_bytes(self, name: str, limit: int = remote_process.MAX_OUTPUT) -> bytes:
        """Return up to `limit` bytes of a small object.

        Raises:
            RemoteError: the download failed. The kind is NOT_FOUND if the object does not exist.
        """
        data = bytearray()

        def download(source: Sequence[str]) -> bool:
            data.extend(self._run(["cat", "--count", str(limit), *source]))
            return bool(data)

        self._download(name, download)
        return bytes(data)

    def peek(self, name: str, limit: int) -> bytes:
        """Like `get_bytes`, but without listing the object's folder, which stores charge more for.

        An empty result does not prove that the object is missing.
        """
        return self._run(["cat", "--no-traverse", "--count", str(limit), self._path(name)])

    def list(self, prefix: str = "") -> tuple[lsjson.RemoteObject, ...]:
        """Return all objects below a folder, sorted by name. An absent folder is empty.

        To learn whether a single object exists, use `find`.
        """
        return self._list(["--recursive", self._path(prefix)])

    def find(self, name: str) -> lsjson.RemoteObject | None:
        """Return an object's entry from a listing of its folder, or None if it is not listed.

        A HEAD request would be faster, but rclone reports any failure of it as "no such object".

        Raises:
            RemoteError: the folder cannot be listed, so the object may exist.
        """
        return next(iter(self._list(self._select(name))), None)

    def scan(self, prefix: str, on_entry: Callable[[lsjson.RemoteObject], object]) -> None:
        """Call `on_entry` for each object below a folder, in any order. An absent folder is empty.

        Unlike `list`, this does not hold the listing in memory, and accepts one of any size.

        Raises:
            RemoteError: the listing failed, and `on_entry` may have seen only a part of it.
        """
        count = 0
        deadline = time.monotonic() + _BULK_TIMEOUT

        def progress() -> int:
            """Return the number of entries listed so far, or -1 once the deadline has passed.

            rclone's timeout restarts whenever this value changes. After the deadline the value no
            longer changes, so the timeout expires.
            """
            return count if time.monotonic() < deadline else -1

        def on_line(line: bytes) -> None:
            nonlocal count
            if entry := lsjson.read_line(line):
                count += 1
                on_entry(entry)

        command = [*_LIST, "--recursive", self._path(prefix)]
        try:
            timeout = remote_process.REQUEST_TIMEOUT * 4
            self._run(command, timeout=timeout, check=progress, on_line=on_line)
        except InputError as error:
            raise self._malformed_listing(error) from error
        except RemoteError as error:
            if count or not error.folder_absent:
                raise

    def list_folders(self, depth: int, skipped: str) -> tuple[str, ...]:
        """Return the subfolders down to `depth` levels. Those named `skipped` are not entered."""
        command = ["lsf", "--dirs-only", "--recursive", "--max-depth", str(depth)]
        listed = self._run([*command, "--exclude", f"{skipped}/**", self._path("")])
        return tuple(line.rstrip("/") for line in listed.decode(errors="replace").splitlines())

    def _list(self, source: Sequence[str]) -> tuple[lsjson.RemoteObject, ...]:
        try:
            raw = self._run(
                [*_LIST, *source], timeout=remote_process.REQUEST_TIMEOUT * 4, limit=_MAX_LISTING
            )
            return lsjson.read(raw, _MAX_LISTING)
        except InputError as error:
            raise self._malformed_listing(error) from error
        except RemoteError as error:
            if error.folder_absent:
                return ()
            raise

    def _malformed_listing(self, error: InputError) -> RemoteError:
        return RemoteError(
            error_map.Kind.OTHER, f"cannot parse the listing of {self.location}: {error}"
        )

    def _select(self, name: str) -> Sequence[str]:
        """Return the arguments that make rclone pick one object from a listing of its folder."""
        folder, _, leaf = name.rpartition("/")
        pattern = re.sub(r"([\\*?\[\]{}])", r"\\\1", leaf)
        return ["--max-depth", "1", "--include", f"/{pattern}", self._path(folder)]

    def check_visible(self) -> None:
        """Check that an empty listing really means that the folder is empty.

        `list` also returns nothing for a local folder whose disk is not mounted, and for a `crypt`
        remote with the wrong password. On other remotes a folder exists only after the first
        write, so a missing folder is accepted if `check` passes.

        Raises:
            RemoteError: the folder may hold objects that cannot be seen.
        """
        logs: list[str] = []
        command = ["lsf", "--max-depth", "1", "-vv", self._path("")]
        try:
            listed = self._run(command, limit=_MAX_LISTING, on_stderr=logs.append)
        except RemoteError as error:
            if not error.folder_absent:
                raise
            if self.settings.local_folders:
                raise RemoteError(
                    error.kind,
                    f"the backup folder {self.location} does not exist. Mount its disk, or "
                    "create the folder",
                ) from error
            self.check()
        else:
            if not listed.strip() and "undecryptable" in logs[0]:
                raise RemoteError(
                    error_map.Kind.CONFIG,
                    "the password in rclone-config cannot decrypt the file names in "
                    f"{self.location}. Check the password",
                )

    def mirror(self, pattern: str, local: pathlib.Path, largest: int) -> None:
        """Copy the new and changed small objects of this folder to a local directory.

        An object that cannot be read is skipped, but a failure that affects all objects raises an
        error. The timeout restarts with each object, because a folder may hold years of manifests.

        Args:
            pattern: the names to copy, such as `*.json`. Subfolders are not searched.
            local: the destination. It is made world-writable, so its parent must be private. Files
                whose objects were deleted from the remote are not removed.
            largest: objects of more bytes than this are skipped, whatever size the listing shows.
        """
        oversized: list[str] = []
        while len(oversized) < _MAX_OVERSIZED:
            command = ["copy", "--max-depth", "1", "--max-size", str(largest), *_NO_MD5]
            command += ["--use-server-modtime", "--transfers", "8", "--checkers", "8"]
            for name in oversized:
                command += ["--filter", f"- /{name}"]
            command += ["--filter", f"+ /{pattern}", "--filter", "- *"]
            try:
                too_large = self._mirror(command, local, largest)
            except RemoteError as error:
                if error.kind is not error_map.Kind.ARCHIVED:
                    raise
                return  # rclone has copied the other objects
            if not too_large:
                return
            oversized.append(too_large)
        raise RemoteError(
            error_map.Kind.CORRUPT,
            f"the download was aborted: {self.location} sent more data than its listing declared "
            "for several objects",
        )

    def get_all(self, names: Sequence[str], local: pathlib.Path, largest: int) -> None:
        """Download the named objects of this folder in parallel. See `mirror` for the arguments.

        The download times out only when no data arrives. If `local` already holds a file of more
        than `largest` bytes, the size limit is raised to that file's size.
        """
        command = ["copy", "--transfers", "8", *_NO_MD5, *_named_on_stdin(names)]
        largest = max([largest, *(path.stat().st_size for path in local.iterdir())])
        if names and (
            too_large := self._mirror(command, local, largest, "\n".join(names).encode())
        ):
            raise RemoteError(
                error_map.Kind.CORRUPT, f"{too_large} on {self.location} is larger than expected"
            )

    def put_all(self, names: Sequence[str], local: pathlib.Path) -> None:
        """Upload the named files to this folder, in parallel unless the remote is a local folder.

        The files are in the directory `local`, whose parent must be private.

        Raises:
            RemoteError: some files were not uploaded.
        """
        if self.settings.local_folders:
            for name in names:
                self.put(local / name, name)
            return
        command = ["copy", "--transfers", "8", "--no-check-dest", *_NO_MD5]
        command += ["--files-from-raw", "-"]
        with files.open_directory(local) as folder:
            self._run(
                [*command, remote_process.fd_path(folder), self._path("")],
                "\n".join(names).encode(),
                _BULK_TIMEOUT,
                descriptors=(folder,),
            )

    def _mirror(
        self, command: list[str], local: pathlib.Path, largest: int, data: bytes = b""
    ) -> str:
        """Run one rclone copy command that downloads objects to `local`.

        If an object is larger than `largest` bytes, abort the copy and return that object's name.
        Otherwise return "".
        """

        def check() -> int:
            size = _check_sizes(local, largest)
            # Measure progress in bytes if the caller listed the objects' names in `data`.
            # Otherwise measure it as the number of downloaded files.
            return size if data else len(os.listdir(local))

        try:
            with files.open_directory(local) as folder:
                os.fchmod(folder, 0o777)
                self._run(
                    [*command, self._path(""), remote_process.fd_path(folder)],
                    data,
                    timeout=remote_process.REQUEST_TIMEOUT * 4,
                    check=check,
                    descriptors=(folder,),
                )
        except _OversizedError as error:
            return str(error)
        except RemoteError as error:
            if error.kind is error_map.Kind.FULL:
                raise RemoteError(
                    error.kind,
                    f"cannot read {self.location}: this unit's disk is full, or the remote's "
                    "quota is used up",
                ) from error
            # Ignore failures that affect only some of the objects.
            some = error.kind in (error_map.Kind.NOT_FOUND, error_map.Kind.CORRUPT)
            if not some and not (error.protected and any(local.iterdir())):
                raise
        return ""

    def delete(self, name: str) -> bool:
        """Delete an object. Return False if it did not exist.

        Raises:
            RemoteError: the object may still exist.
        """
        try:
            self._run(["deletefile", self._path(name)])
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND:
                raise
            if self.find(name) is None:
                return False
            # The object exists, so only rclone's HEAD request failed. Delete it through a listing.
            self._run(["delete", *self._select(name)])
        return True

    def delete_all(self, names: Sequence[str]) -> None:
        """Delete objects below this folder in parallel. Missing objects are ignored.

        Raises:
            RemoteError: some objects may still exist.
        """
        if names:
            listed = "\n".join(names).encode()
            self._run(["delete", *_named_on_stdin(names), self._path("")], listed, _BULK_TIMEOUT)

    def abort_uploads(self, older: float) -> None:
        """Abort unfinished multipart uploads on an S3 store.

        A killed rclone leaves their parts behind. The parts appear in no listing, but are billed.
        Failures are ignored: if the credentials do not allow this, the bucket needs a lifecycle
        rule instead.

        Args:
            older: abort only uploads that started at least this many seconds ago.
        """
        if self.settings.type != "s3":
            return
        with contextlib.suppress(RemoteError):
            self._run(["backend", "cleanup", self._path(""), "-o", f"max-age={older:.0f}s"])

    def _path(self, name: str) -> str:
        return _join(self.settings.path, name)


class _OversizedError(Exception):
    """An object sent more data than the caller allows. The message is the object's name."""


def _check_sizes(folder: pathlib.Path, largest: int) -> int:
    """Return the total size in bytes of the files that rclone is downloading to `folder`.

    Raises:
        _OversizedError: a file grew beyond `largest` bytes. It has been removed.
    """
    total = 0
    with contextlib.suppress(FileNotFoundError):
        for path in folder.iterdir():
            size = path.stat().st_size
            total += size
            if size > largest:
                path.unlink(missing_ok=True)
                raise _OversizedError(re.sub(r"\.[0-9a-z]+\.partial$", "", path.name))
    return total


def _named_on_stdin(names: Sequence[str]) -> list[str]:
    """Return the arguments that limit rclone to the objects named on its standard input.

    For a few names, rclone is set to request each object directly. By default it would load the
    whole folder listing into memory, and an archive that cannot be pruned may have millions of
    segments. For many names, the listing is used because it takes fewer requests.
    """
    by_name = ["--no-traverse", "--checkers", "8"] if len(names) <= _MAX_BY_NAME else []
    return ["--files-from-raw", "-", *by_name]


def _join(path: str, name: str) -> str:
    name = name.strip("/")
    if not name:
        return path
    return path + name if path.endswith((":", "/")) else f"{path}/{name}"
