"""The update: what has changed on a primary since its export, as one encrypted file.

The primary's leader builds the file, its keeper uploads it, and each standby unit keeps the newest
that it has seen. The file always holds the whole current state, so a standby may miss any number
of versions. It is encrypted with the primary's first signing key, which is in every export.
"""

from __future__ import annotations

import hmac
import secrets
import time
import zlib
from typing import TYPE_CHECKING

import msgspec

import records
from backup.catalog.signing import Keys
from backup.remote import error_map
from backup.remote.encryption import Encryption
from backup.remote.error_map import RemoteError
from backup.standby import documents
from machine import state_file
from machine.state_file import StateFile
from values.durations import DAY

if TYPE_CHECKING:
    from backup.remote import rclone

FILE = "update.bin"
_OBJECT = f"{documents.FOLDER}/{FILE}"
MIRRORED_FILE = StateFile(
    state_file.DATA_DIR / "backup/standby" / FILE,
    state_file.BYTES,
    default=b"",
    mode=0o600,
    folder_mode=0o700,
)
_HEADER = b"etcd-update-1\n"
_NONCE_BYTES = 12
_MAX_BYTES = 16 << 20


class Update(records.Redacted, frozen=True):
    """The content of the file. Its field names are storage keys.

    Attributes:
        sequence: rises with each change, so that an old file cannot replace a newer one.
        export: the fingerprint that an export would have now.
        keys: the primary's signing keys.
        interval: the seconds between its uploads to the archive.
        revoked: its revoked serial numbers; see `tls.revocation`.
        ca_keys: a hash of each private key of its client CA. A rotation has two keys.
        clients: everything else, encrypted again; see `hook.standby.export_updates`.
    """

    REDACTED = ("keys", "clients")

    sequence: int
    export: str
    keys: Keys
    interval: float
    revoked: str
    ca_keys: tuple[str, ...]
    clients: bytes

    def to_bytes(self) -> bytes:
        """Return the content of the file."""
        return encrypt(self.keys.keys[-1].value, msgspec.json.encode(self))


def parse(data: bytes, keys: Keys) -> Update | None:
    """Return the update in `data`, or None if it is damaged or from another application."""
    content = decrypt(keys.keys[-1].value, data) if keys else None
    try:
        return msgspec.json.decode(content, type=Update) if content else None
    except msgspec.DecodeError:
        return None


def download(folder: rclone.Remote, keys: Keys) -> Update | None:
    """Return the update in the primary's folder, or None if it is missing or invalid.

    Raises:
        RemoteError: the remote cannot be read.
    """
    try:
        return parse(folder.get_bytes(_OBJECT), keys)
    except RemoteError as error:
        if error.kind not in (error_map.Kind.NOT_FOUND, error_map.Kind.CORRUPT):
            raise
    return None


def upload(folder: rclone.Remote, update: Update) -> None:
    """Put an update into the primary's folder, or renew it, unless that has a newer one.

    It can have a newer one if this unit has lost Juju's leadership, and has run no hook since.

    Raises:
        RemoteError: the remote cannot be read or written.
    """
    try:
        stored = download(folder, update.keys)
    except RemoteError as error:
        if error.kind is not error_map.Kind.PASSPHRASE:
            raise
        documents.check_own_passphrase(folder)
        stored = None
    if supersedes(update, stored):
        folder.put_bytes(_OBJECT, update.to_bytes())
    elif stored and stored.sequence == update.sequence:
        renew(folder.child(documents.FOLDER), FILE, update.to_bytes())


def supersedes(new: Update, old: Update | None) -> bool:
    """Return whether `new` should replace `old`.

    Different content can have the same number, because Juju does not store the number that a
    killed hook has used. For the same reason, a number from a clock that was ahead does not last.
    """
    if (
        old is None
        or new.sequence > old.sequence
        or new.sequence < time.time() + 3600 < old.sequence
    ):
        return True
    return new.sequence == old.sequence and new.export != old.export


def encrypt(secret: str, content: bytes) -> bytes:
    """Compress `content`, and encrypt it with AES-256-GCM. `secret` must be a random key."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    nonce = secrets.token_bytes(_NONCE_BYTES)
    return _HEADER + nonce + AESGCM(_derive(secret)).encrypt(nonce, zlib.compress(content), None)


def decrypt(secret: str, data: bytes) -> bytes | None:
    """Reverse `encrypt`. Return None if `data` was changed, or made with another secret."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    body = data.removeprefix(_HEADER)
    try:
        packed = AESGCM(_derive(secret)).decrypt(body[:_NONCE_BYTES], body[_NONCE_BYTES:], None)
        return zlib.decompressobj().decompress(packed, _MAX_BYTES)
    except (InvalidTag, ValueError, zlib.error):
        return None


def _derive(secret: str) -> bytes:
    """Return a key that is used only for updates. This is HKDF-Extract (RFC 5869)."""
    return hmac.digest(_HEADER, secret.encode(), "sha256")


def renew(folder: rclone.Remote, name: str, data: bytes) -> None:
    """Write an existing object again if it is over a day old, or if the passphrase has changed.

    A store that forbids this causes no error.

    Raises:
        RemoteError: the remote fails.
    """
    entry = folder.find(name)
    outdated = entry and entry.encryption is not Encryption.CURRENT
    if entry and (outdated or time.time() - entry.modified > DAY):
        with error_map.ignore_protected():
            folder.put_bytes(name, data)
