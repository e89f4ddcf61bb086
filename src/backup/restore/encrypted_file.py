"""Decrypt a backup that an operator has downloaded from the store, such as `ID.db.zst.bin`."""

from __future__ import annotations

import pathlib

import errors
from backup.remote import encryption
from backup.remote.encryption import Passphrases
from backup.remote.error_map import Kind, RemoteError
from backup.remote.rclone import Remote
from backup.remote.settings import RemoteSettings
from backup.restore import fetch
from machine import files

_NAME = "object"


def decrypt(path: pathlib.Path, folder: pathlib.Path, passphrases: Passphrases) -> pathlib.Path:
    """Return the decrypted content of `path`, as a file in the private `folder`.

    Raises:
        errors.SnapshotError: none of the passphrases fits, or the file is damaged.
        RemoteError: the file cannot be read, or the disk is too small.
    """
    store = folder / "store"
    copy = fetch.fetch(fetch.FileSource(str(path.absolute())), store).path
    size = encryption.decrypted_size(copy.stat().st_size)
    try:
        if problem := files.space_problem(folder, size):
            raise RemoteError(Kind.FULL, problem)
        for key in passphrases.keys:  # The file's own name does not say which one it needs.
            stored = store / encryption.stored_name(_NAME, key)
            stored.parent.mkdir(exist_ok=True)
            copy = copy.rename(stored)
            chosen = Passphrases(key, passphrases.texts)
            remote = Remote(RemoteSettings("", str(store), passphrases=chosen))
            if _can_decrypt(remote):
                return _download(remote, folder / "decrypted", size, path)
    finally:
        files.remove(store)
    cause = "none of its passphrases fits" if passphrases.keys else "the option has no passphrase"
    raise errors.SnapshotError(
        f"{path} is encrypted, and {encryption.OPTION} cannot decrypt it: {cause}. Nothing was "
        "changed. Add the file's passphrase to that secret. If the file is from your own crypt "
        "remote, download it through that remote"
    )


def _can_decrypt(remote: Remote) -> bool:
    try:
        return bool(remote.get_bytes(_NAME, 1))
    except RemoteError as error:
        if error.kind is not Kind.CORRUPT:
            raise
        return False


def _download(remote: Remote, target: pathlib.Path, size: int, path: pathlib.Path) -> pathlib.Path:
    try:
        remote.get(_NAME, target, size)
    except RemoteError as error:
        if error.kind is not Kind.CORRUPT:
            raise
        raise errors.SnapshotError(
            f"{path} is damaged or incomplete, so it cannot be decrypted. Nothing was changed. "
            "Download it again"
        ) from error
    return target
