"""Read and write objects on a remote. All remote storage goes through rclone.

A `Remote` is a folder on any backend that rclone supports. Its configuration holds credentials, so
rclone inherits it as an in-memory file (`memfd`): it never appears on disk, on a command line or
in a log. Unless the remote needs local files, rclone runs as an unprivileged user
(`processes.WORKER`), and reaches our files only through inherited descriptors. Memory use does not
depend on the size of an object, except in `get_bytes` and `list`.

With `backup-passphrase`, every upload is encrypted, and every download is decrypted with the
passphrase that the object needs. Callers see only the objects' own names and contents.

rclone's MD5 comparison is disabled, because a store with server-side encryption does not use the
MD5 as its ETag. The charm checks its own SHA-256 instead.

This works with rclone 1.60 and later.
"""

from __future__ import annotations

import contextlib
import os
import pathlib
import re
import secrets
import time
from collections.abc import Callable, Generator, Sequence
from typing import IO

from msgspec import structs

from backup.remote import encryption, error_map, objects
from backup.remote import process as remote_process
from backup.remote.error_map import RemoteError
from backup.remote.lsjson import RemoteObject
from backup.remote.objects import Objects
from machine import files, writeback
from machine.waiting import Backoff

type Progress = Callable[[int, int], None]
"""Called about once a second with the bytes transferred and the total, or 0 if that is unknown."""
type _Run = Callable[[list[str], str], object]
type _Download = Callable[[list[str], str], bool]
# A download of several objects fails once this many have sent more data than the caller allows.
_MAX_OVERSIZED = 5
_ATTEMPTS = 4  # consecutive download attempts without progress
_MIN_PROGRESS = 1 << 20  # bytes that an attempt must download to count as progress
# Characters of an object's name that are kept in its temporary upload name. rclone's `crypt`
# backend doubles the length of a name.
_MAX_NAME_PREFIX = 80
_NO_MD5 = ("--ignore-checksum",)  # rclone still compares sizes
UPLOAD_OPTIONS = ("--no-check-dest", "--copy-links", *_NO_MD5)
"""Options for every upload. Object names are unique, so the destination need not be checked."""
_UPLOAD = ("copyto", *UPLOAD_OPTIONS)
_CREATE_BUCKET = "--s3-no-check-bucket=false"
# The rclone options that select test objects left by earlier calls of `Remote.check`. Recent test
# objects are excluded, because another unit may be running a check.
_PROBE = ".probe-" + "[0-9a-f]" * 16
_OLD_PROBES = (
    *(f"--include=/{encryption.stored_name(_PROBE, key)}" for key in ("", encryption.ANY_KEY)),
    *("--max-depth", "2", "--min-age", "24h", "--use-server-modtime"),
)
_NO_ACCESS = (error_map.Kind.UNREACHABLE, error_map.Kind.TIMEOUT, error_map.Kind.CA)
_MAX_REPLACED = 1000  # entries of `_replaced`
_replaced: set[tuple[str, str]] = set()
"""The objects that this process has deleted under all other keys, with their remote's fingerprint.

It saves a listing for each write of an object that changes every few seconds.
"""


class Remote(Objects):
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
        path = objects.join(self.settings.path, folder)
        return Remote(structs.replace(self.settings, path=path), self._binary, self._client)

    def partly(self) -> Remote:
        """Return this folder with `lists_partly` set."""
        remote = Remote(self.settings, self._binary, self._client)
        remote.lists_partly = True
        return remote

    def encrypted_like(self, name: str) -> Remote:
        """Return this folder, set to encrypt as the object `name` is encrypted, if that exists.

        The author of that object can read what is then written, even without our passphrase.
        """
        model = self._find_readable(name) if self.settings.passphrases.texts else None
        if model is None:
            return self
        passphrases = structs.replace(self.settings.passphrases, current=model.key)
        settings = structs.replace(self.settings, passphrases=passphrases)
        return Remote(settings, self._binary, self._client)

    def check(self) -> str:
        """Test the remote by writing, listing, reading and deleting a small object.

        Returns:
            The error message if the store refuses deletes, otherwise "". Such a store can still
            hold backups.

        Raises:
            RemoteError: the remote is not usable.
        """
        self._check_crypt_password()  # first, because the test object would hide a wrong password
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
            # An S3 provider may leave it to the charm to create the bucket. A missing bucket in
            # an option is more likely a typo, and a new one would lack the operator's lock.
            if error.kind is not error_map.Kind.NOT_FOUND or not self.settings.is_from_relation:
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
        key = self._key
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
                    key,
                    lambda command, target: self._transfer(
                        command,
                        lambda: sent,
                        on_stats=report,
                        descriptors=(file.fileno(),),
                        target=target,
                        key=key,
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
                    got = os.fstat(target.fileno()).st_size
                    if got - before >= _MIN_PROGRESS:
                        attempt = 1
                    if not error.transient or attempt == _ATTEMPTS:
                        in_last_block = size is not None and size - got <= encryption.BLOCK_BYTES
                        if in_last_block and self._may_be_damage(error):
                            raise self._damage_error(name) from error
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

        def download(source: list[str], key: str) -> bool:
            self._transfer([*command, *source], size, stdout=target.fileno(), key=key)
            return size() > offset

        self._download(name, download)

    def _download(self, name: str, download: _Download) -> None:
        """Download an object by its path, or else by selecting it from a listing of its folder.

        The listing finds an object that has another key. It is also needed because rclone sends a
        HEAD request to learn whether a path is an object. If that request fails for any reason,
        rclone treats the path as an empty folder, and `cat` succeeds without output.

        `download` runs `cat` with the given arguments and key, and returns whether data came.

        Raises:
            RemoteError: of kind NOT_FOUND if the object does not exist.
        """
        try:
            if download([self._content_path(name, self._key)], self._key):
                return
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND:
                raise
        entry = self._find_readable(name)
        if entry is None:
            raise RemoteError(
                error_map.Kind.NOT_FOUND, f"{name} does not exist on {self.location}"
            )
        folder, _, leaf = name.rpartition("/")
        only = ["--max-depth", "1", "--include", f"/{objects.escape(leaf)}"]
        download([*only, self._content_path(f"{folder}/", entry.key)], entry.key)

    def _find_readable(self, name: str) -> RemoteObject | None:
        """Like `find`, but raise RemoteError if the object needs another passphrase."""
        entry = self.find(name)
        if entry and not entry.is_readable:
            raise self.passphrase_error()
        return entry

    def _may_be_damage(self, error: RemoteError) -> bool:
        """Return whether an error is how rclone 1.60 reports damage in an encrypted last block.

        A dropped connection gives the same error, but rclone has retried that several times.
        """
        is_encrypted = self.settings.is_encrypted or bool(self.settings.passphrases.texts)
        return is_encrypted and "unexpected EOF" in str(error)

    def _damage_error(self, name: str) -> RemoteError:
        return RemoteError(
            error_map.Kind.CORRUPT,
            f"{name} on {self.location} is damaged, and cannot be decrypted",
        )

    def put_bytes(self, name: str, data: bytes) -> None:
        """Upload or overwrite a small object."""
        key = self._key
        # Do not use `rcat`: it omits the Content-MD5 header that buckets with object lock require.
        self._upload(0, name, key, lambda argv, to: self._run(argv, data, key=key, target=to))
        if self.settings.passphrases.texts:
            self._delete_replaced(name, key)

    def _delete_replaced(self, name: str, key: str) -> None:
        """Delete what an object held under other keys. If that fails, the newest still counts."""
        done = self.settings.fingerprint, encryption.stored_name(name, key)
        if done in _replaced:
            return
        if len(_replaced) >= _MAX_REPLACED:
            _replaced.clear()
        with contextlib.suppress(RemoteError):
            with error_map.ignore_protected():
                self._run(["delete", *self._select(name, other_than=key)])
            _replaced.add(done)

    def _upload(self, descriptor: int, name: str, key: str, run: _Run) -> None:
        """Call `run` with the command that uploads rclone's file descriptor as an object.

        The second argument of `run` is the `target` for `_run`.
        """
        with self._upload_name(name, key) as upload_name:
            folder, _, leaf = encryption.crypt_name(upload_name, key).rpartition("/")
            destination = f"{encryption.WRITER}:{leaf}" if key else self._path(upload_name)
            run([*_UPLOAD, remote_process.fd_path(descriptor), destination], self._path(folder))

    @contextlib.contextmanager
    def _upload_name(self, name: str, key: str) -> Generator[str]:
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
            partial, final = (encryption.stored_name(each, key) for each in (upload_name, name))
            self._flush(partial)
            command = ["moveto", "--no-check-dest", self._path(partial), self._path(final)]
            self._run(command, timeout=objects.BULK_TIMEOUT)
            self._flush(final)
        except RemoteError:
            with contextlib.suppress(RemoteError):
                self.delete(upload_name)
            raise

    def _flush(self, stored_name: str) -> None:
        """Make an object in a local folder survive a power cut. rclone never flushes files."""
        try:
            for folder in self.settings.local_folders:
                path = pathlib.Path(folder, stored_name)
                if path.is_file():
                    with files.open_file(path) as descriptor:
                        os.fsync(descriptor)
                    files.fsync(path.parent)
                elif os.path.isdir(folder):  # A wrapper such as `crypt` has changed the name.
                    writeback.flush(folder)
        except OSError as error:
            message = f"cannot flush an upload to {self.location}: {error.strerror}"
            raise RemoteError(error_map.Kind.OTHER, message) from error

    def get_bytes(self, name: str, limit: int = remote_process.MAX_OUTPUT) -> bytes:
        """Return up to `limit` bytes of a small object.

        Raises:
            RemoteError: the download failed. The kind is NOT_FOUND if the object does not exist.
        """
        data = bytearray()

        def download(source: list[str], key: str) -> bool:
            data.extend(self._run(["cat", "--count", str(limit), *source], key=key))
            return bool(data)

        try:
            self._download(name, download)
        except RemoteError as error:
            if self._may_be_damage(error):
                raise self._damage_error(name) from error
            raise
        return bytes(data)

    def peek(self, name: str, limit: int) -> bytes:
        """Like `get_bytes`, but without listing the object's folder, which stores charge more for.

        Neither an empty result nor an error proves that the object is missing.
        """
        folder, _, leaf = name.rpartition("/")
        command = ["cat", "--count", str(limit), *self._named_on_stdin([leaf]), *self._no_head]
        source = self._content_path(f"{folder}/", self._key)
        return self._run([*command, source], leaf.encode(), key=self._key)

    def check_visible(self) -> None:
        """Check that an empty listing really means that the folder is empty.

        `list` also returns nothing for a local folder whose disk is not mounted. On other remotes
        a folder exists only after the first write, so a missing folder is accepted if `check`
        passes.

        Raises:
            RemoteError: the folder may hold objects that cannot be seen.
        """
        self._check_crypt_password()
        try:
            self._run(["lsf", "--dirs-only", self._path("")])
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

    def get_listed(
        self, listed: Sequence[RemoteObject], local: pathlib.Path, largest: int
    ) -> None:
        """Download some of the small objects that `list` has found in this folder.

        An object that cannot be read is skipped, but a failure that affects all objects raises an
        error. The timeout restarts with each object, because a folder may hold years of manifests.

        Args:
            listed: the objects. None may be in a subfolder.
            local: the destination. It is made world-writable, so its parent must be private.
            largest: objects of more bytes than this are skipped, whatever size the listing shows.
        """
        usable = [each for each in listed if each.is_readable and each.size <= largest]
        options = ["--max-depth", "1", "--use-server-modtime", "--files-from-raw", "-"]
        for key in sorted({each.key for each in usable}):
            names = [each.name for each in usable if each.key == key]
            if not (error := self._copy_down(options, names, local, largest, key, progress=len)):
                continue
            damaged = error.kind is error_map.Kind.CORRUPT or self._may_be_damage(error)
            # If the operator's `crypt` has names in clear, only this shows a wrong password.
            crypt = self.settings.sections.get(self.settings.crypt_remote, {})
            if damaged and crypt.get("filename_encryption") == "off" and not any(local.iterdir()):
                raise self._crypt_password_error() from error
            archived = error.kind is error_map.Kind.ARCHIVED
            if not (damaged or archived or _affects_only_some(error, local)):
                raise error

    def get_all(self, names: Sequence[str], local: pathlib.Path, largest: int) -> None:
        """Download the named objects of this folder in parallel. See `get_listed` for arguments.

        The download times out only when no data arrives. If `local` already holds a file of more
        than `largest` bytes, the size limit is raised to that file's size.
        """
        self._get_all(names, local, largest, self._key)
        missing = [name for name in names if not (local / name).exists()]
        others = self._list_keys("") - {self._key} if missing else set[str]()
        readable = others.intersection(("", *self.settings.passphrases.keys))
        for key in sorted(readable):
            self._get_all(missing, local, largest, key)
            missing = [name for name in missing if not (local / name).exists()]
        if missing and others != readable:
            self._find_readable(missing[0])  # The caller would take it for damaged.

    def _get_all(self, names: Sequence[str], local: pathlib.Path, largest: int, key: str) -> None:
        options = self._named_on_stdin(names)
        largest = max([largest, *(path.stat().st_size for path in local.iterdir())])
        error = self._copy_down(options, names, local, largest, key, progress=sum)
        # A segment is large enough for its connection to drop, so the caller must judge that.
        if error and not _affects_only_some(error, local):
            raise error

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
        destination = self._root(self._key, encryption.WRITER)
        with files.open_directory(local) as folder:
            self._run(
                [*command, remote_process.fd_path(folder), destination],
                "\n".join(names).encode(),
                objects.BULK_TIMEOUT,
                descriptors=(folder,),
                key=self._key,
                target=self._path(encryption.folder_name(self._key)),
            )

    def _copy_down(
        self,
        options: Sequence[str],
        names: Sequence[str],
        local: pathlib.Path,
        largest: int,
        key: str,
        progress: Callable[[list[int]], int],
    ) -> RemoteError | None:
        """Download objects, except those that send more than `largest` bytes.

        rclone times out if the result of `progress` for the sizes of the files stays the same.
        Return its error, which may concern only some of the objects, or None.
        """
        command = ["copy", "--transfers", "8", *_NO_MD5, *self._no_head, *options]
        oversized: list[str] = []
        while left := [name for name in names if name not in oversized]:
            if len(oversized) == _MAX_OVERSIZED:
                raise RemoteError(
                    error_map.Kind.CORRUPT,
                    f"the download was aborted: {self.location} sent more data than its listing "
                    "declared for several objects",
                )
            try:
                with files.open_directory(local) as folder:
                    os.fchmod(folder, 0o777)
                    self._run(
                        [*command, self._content_path("", key), remote_process.fd_path(folder)],
                        "\n".join(left).encode(),
                        timeout=remote_process.REQUEST_TIMEOUT * 4,
                        check=lambda: progress(_check_sizes(local, largest)),
                        descriptors=(folder,),
                        key=key,
                    )
                break
            except _OversizedError as error:
                oversized.append(str(error))
            except RemoteError as error:
                if error.kind is not error_map.Kind.FULL:
                    return error
                raise RemoteError(
                    error.kind,
                    f"cannot read {self.location}: this unit's disk is full, or the remote's "
                    "quota is used up",
                ) from error
        return None

    def _content_path(self, name: str, key: str) -> str:
        """Return the path through which rclone reads an object's content.

        A `name` that is empty or ends in a slash stands for the objects of that folder.
        """
        return objects.join(self._root(key, encryption.READER), encryption.crypt_name(name, key))


class _OversizedError(Exception):
    """An object sent more data than the caller allows. The message is the object's name."""


def _affects_only_some(error: RemoteError, local: pathlib.Path) -> bool:
    """Return whether rclone has downloaded the other objects to `local`, despite an error."""
    some = error.kind in (error_map.Kind.CORRUPT, error_map.Kind.NOT_FOUND)
    return some or (error.protected and any(local.iterdir()))


def _check_sizes(folder: pathlib.Path, largest: int) -> list[int]:
    """Return the sizes in bytes of the files that rclone is downloading to `folder`.

    Raises:
        _OversizedError: a file grew beyond `largest` bytes. It has been removed.
    """
    sizes: list[int] = []
    with contextlib.suppress(FileNotFoundError):
        for path in folder.iterdir():
            sizes.append(path.stat().st_size)
            if sizes[-1] > largest:
                path.unlink(missing_ok=True)
                raise _OversizedError(re.sub(r"\.[0-9a-z]+\.partial$", "", path.name))
    return sizes
