"""List and delete the objects in a folder of a remote. Neither needs a passphrase.

Callers see an encrypted object under its own name and with its decrypted size (see `encryption`).
After a change of passphrase, an object may be stored under several keys. The newest of them
counts, and a delete removes them all.
"""

from __future__ import annotations

import contextlib
import functools
import math
import re
import time
from collections.abc import Callable, Sequence

from msgspec import structs

from backup.remote import encryption, error_map, lsjson
from backup.remote import process as remote_process
from backup.remote.encryption import Encryption
from backup.remote.error_map import RemoteError
from backup.remote.lsjson import RemoteObject
from backup.remote.process import Process
from machine.untrusted import InputError

BULK_TIMEOUT = 1800.0  # seconds for a command that makes many small requests
_MAX_LISTING = 64 << 20  # bytes; about 300,000 objects
_MAX_BY_NAME = 1000  # up to this many objects are requested by name, without listing their folder
_LIST = ("lsjson", "--files-only", "--no-mimetype", "--use-server-modtime")
_UNDECRYPTABLE = re.compile(r'undecryptable.*"object":"(?:[^"]*/)?[^"/. ]{22,}"')
"""rclone's log line for a name that `crypt` has encrypted with another password.

A short name, or one with a dot, is a file in clear text that shares the folder.
"""


class Objects(Process):
    """The objects in a folder. Their names are relative to it.

    A method raises `RemoteError` if its request fails, unless it says otherwise.

    Attributes:
        lists_partly: `list` succeeds even if the newest object cannot be decrypted.
    """

    lists_partly = False

    def list(self, prefix: str = "") -> tuple[RemoteObject, ...]:
        """Return all objects below a folder, sorted by name. An absent folder is empty.

        To learn whether a single object exists, use `find`.

        Raises:
            RemoteError: of kind PASSPHRASE if the newest object cannot be decrypted. The older
                ones would look like the whole history.
        """
        entries = self._list(["--recursive", self._path(prefix)])
        newest = max(entries, key=lambda each: (each.modified, not each.is_readable), default=None)
        if newest is None:
            self._check_crypt_password()
        elif not newest.is_readable and not self.lists_partly:
            raise self.passphrase_error()
        return entries

    def find(self, name: str) -> RemoteObject | None:
        """Return an object's entry from a listing of its folder, or None if it is not listed.

        A HEAD request would be faster, but rclone reports any failure of it as "no such object".

        Raises:
            RemoteError: the folder cannot be listed, so the object may exist.
        """
        return next(iter(self._list(self._select(name))), None)

    def scan(self, prefix: str, on_entry: Callable[[RemoteObject], object]) -> None:
        """Call `on_entry` for each object below a folder, in any order. An absent folder is empty.

        Unlike `list`, this does not hold the listing in memory, and accepts one of any size. So
        an object that is stored under two keys comes twice.

        Raises:
            RemoteError: the listing failed, and `on_entry` may have seen only a part of it.
        """
        self._scan(["--recursive", self._path(prefix)], on_entry)

    def _scan(
        self,
        source: Sequence[str],
        on_entry: Callable[[RemoteObject], object],
        limit: float = math.inf,
    ) -> None:
        """Like `scan`, for rclone's arguments `source` and a listing of up to `limit` bytes."""
        size = 0
        deadline = time.monotonic() + BULK_TIMEOUT

        def progress() -> int:
            """Return the bytes of the entries listed so far, or -1 once the deadline has passed.

            rclone's timeout restarts whenever this value changes. After the deadline the value no
            longer changes, so the timeout expires.
            """
            return size if time.monotonic() < deadline else -1

        def on_line(line: bytes) -> None:
            nonlocal size
            if entry := lsjson.read_line(line):
                size += len(line)
                if size > limit:
                    raise InputError(f"it has more than {limit} bytes")
                on_entry(self._decode(entry))

        try:
            timeout = remote_process.REQUEST_TIMEOUT * 4
            command = [*_LIST, *self._no_head, *source]
            self._run(command, timeout=timeout, check=progress, on_line=on_line)
        except InputError as error:
            message = f"cannot parse the listing of {self.location}: {error}"
            raise RemoteError(error_map.Kind.OTHER, message) from error
        except RemoteError as error:
            if size or not error.folder_absent:
                raise

    def list_folders(self, depth: int, skipped: str) -> tuple[str, ...]:
        """Return the subfolders down to `depth` levels. Those named `skipped` are not entered."""
        command = ["lsf", "--dirs-only", "--recursive", "--max-depth", str(depth)]
        listed = self._run([*command, "--exclude", f"{skipped}/**", self._path("")])
        return _read_names(listed)

    def _list_keys(self, folder: str) -> set[str]:
        """Return the keys under which a folder has objects. The key of clear text is ""."""
        keys: set[str] = set()

        def on_line(line: bytes) -> None:
            keys.update(map(encryption.read_folder_name, _read_names(line)))

        command = ["lsf", *self._no_head, self._path(folder)]
        try:
            self._run(command, timeout=BULK_TIMEOUT, on_line=on_line)
        except RemoteError as error:
            if not error.folder_absent:
                raise
        return keys

    def _list(self, source: Sequence[str]) -> tuple[RemoteObject, ...]:
        stored: list[RemoteObject] = []
        self._scan(source, stored.append, _MAX_LISTING)
        oldest_first = sorted(stored, key=lambda each: (each.name, *each.recency, each.key))
        return tuple({each.name: each for each in oldest_first}.values())

    def _decode(self, stored: RemoteObject) -> RemoteObject:
        """Return an entry of the store's listing as callers see it."""
        name, key = encryption.read_stored_name(stored.name)
        if not key:
            return structs.replace(stored, encryption=Encryption.CLEAR) if self._key else stored
        passphrases = self.settings.passphrases
        state = Encryption.PREVIOUS if key in passphrases.keys else Encryption.UNKNOWN
        return structs.replace(
            stored,
            name=name,
            size=encryption.decrypted_size(stored.size),
            key=key,
            encryption=Encryption.CURRENT if key == self._key else state,
        )

    @functools.cached_property
    def _key(self) -> str:
        return self.settings.key

    def passphrase_error(self) -> RemoteError:
        """Return the error for an object here that none of the passphrases can decrypt."""
        if not self.settings.passphrases.texts:
            message = (
                f"the passphrase is missing: {self.location} is encrypted. Set "
                f"{encryption.OPTION} to a secret with its passphrase"
            )
        else:
            message = (
                f"the passphrase is wrong: {self.location} is encrypted with another. Correct the "
                f"secret {encryption.OPTION}. To change the passphrase, put the old one in the "
                "secret's field previous. With standby-of, use a newer export"
            )
        return RemoteError(error_map.Kind.PASSPHRASE, message)

    def _check_crypt_password(self) -> None:
        """Raise RemoteError if the operator's own `crypt` remote has the wrong password.

        Such a remote may encrypt the names of folders too, so this folder would look new. Its
        root then has only names that it cannot decrypt.
        """
        if not self.settings.crypt_remote:
            return
        for path in dict.fromkeys((f"{self.settings.crypt_remote}:", self.location)):
            logs: list[str] = []
            try:
                listed = self._run(["lsf", "-vv", path], limit=_MAX_LISTING, on_stderr=logs.append)
            except RemoteError as error:
                if error.folder_absent or error.protected:  # A policy may allow only our folder.
                    continue
                raise
            # With a wrong password, one name in 256 decrypts to random bytes.
            readable = (name.isascii() and name.isprintable() for name in _read_names(listed))
            if _UNDECRYPTABLE.search(logs[0]) and not any(readable):
                raise self._crypt_password_error()

    def _crypt_password_error(self) -> RemoteError:
        return RemoteError(
            error_map.Kind.PASSPHRASE,
            f"the passphrase is wrong: the password of [{self.settings.crypt_remote}] in "
            f"rclone-config cannot decrypt {self.location}. Correct it. A new password needs an "
            "empty folder as the section's remote",
        )

    def delete(self, name: str) -> bool:
        """Delete an object. Return False if it did not exist.

        Raises:
            RemoteError: the object may still exist.
        """
        if not self.settings.passphrases.texts:
            try:
                self._run(["deletefile", self._path(name)])
                return True
            except RemoteError as error:
                # The object may be encrypted, or only rclone's HEAD request may have failed.
                if error.kind is not error_map.Kind.NOT_FOUND:
                    raise
        if self.find(name) is None:
            return False
        self._run(["delete", *self._select(name)])
        return True

    def delete_all(self, names: Sequence[str]) -> None:
        """Delete objects below this folder in parallel. Missing objects are ignored.

        Raises:
            RemoteError: some objects may still exist.
        """
        keys = {""}
        if self.settings.passphrases.texts:
            folders = {name.rpartition("/")[0] for name in names}
            keys = set[str]().union(*map(self._list_keys, folders))
        stored = [encryption.stored_name(name, key) for name in names for key in sorted(keys)]
        # With several keys, most of these names do not exist. Deleting them unseen would leave
        # delete markers in a versioned bucket.
        options = [*self._named_on_stdin(names), *(self._no_head if len(keys) == 1 else ())]
        if not stored:
            return
        try:
            command = ["delete", *options, self._path("")]
            self._run(command, "\n".join(stored).encode(), BULK_TIMEOUT)
        except RemoteError as error:
            if error.kind is not error_map.Kind.NOT_FOUND:
                raise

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

    def _select(self, name: str, *, other_than: str | None = None) -> Sequence[str]:
        """Return the arguments that make rclone pick an object from a listing of its folder.

        It is picked under every key, except the key `other_than`.
        """
        folder, _, leaf = name.rpartition("/")
        rules = [] if other_than is None else [("-", other_than)]
        rules += [("+", ""), ("+", encryption.ANY_KEY)]
        filters = (
            f"--filter={s} /{encryption.stored_name(escape(leaf), key)}" for s, key in rules
        )
        return ["--max-depth", "2", *filters, "--filter=- *", self._path(folder)]

    def _named_on_stdin(self, names: Sequence[str]) -> Sequence[str]:
        """Return the arguments that limit rclone to the objects named on its standard input.

        For a few names, rclone is set to request each object directly. By default it would load
        the whole folder listing into memory, and an archive that cannot be pruned may have
        millions of segments. For many names, the listing is used because it takes fewer requests.
        With `version_at`, rclone 1.60 finds an object only in a listing.
        """
        by_name = len(names) <= _MAX_BY_NAME and "version_at" not in self.settings.store_options
        return [
            "--files-from-raw",
            "-",
            *(["--no-traverse", "--checkers", "8"] if by_name else []),
        ]

    @property
    def _no_head(self) -> Sequence[str]:
        """The option that saves a HEAD request for a folder, and for each object that is named.

        rclone then takes the path for a folder, and does not know the objects' sizes. A wrapper
        such as `chunker` needs those, so only a remote that is itself S3 gets the option.
        """
        return ["--s3-no-head-object"] if self.settings.type == "s3" else []

    def _path(self, name: str) -> str:
        return join(self.settings.path, name)


def _read_names(listed: bytes) -> tuple[str, ...]:
    return tuple(line.rstrip("/") for line in listed.decode(errors="replace").splitlines())


def escape(name: str) -> str:
    """Return the pattern of an rclone filter that matches only this name."""
    return re.sub(r"([\\*?\[\]{}])", r"\\\1", name)


def join(path: str, name: str) -> str:
    """Return the rclone path of an object or a folder below `path`."""
    name = name.strip("/")
    if not name:
        return path
    return path + name if path.endswith((":", "/")) else f"{path}/{name}"
