"""The two signed documents by which a primary and its standby talk through the remote."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any

import msgspec

from backup.catalog import listing, manifest
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from cluster.model.role_record import Order, RoleRecord
from cluster.modes import promotion
from machine import codec

if TYPE_CHECKING:
    from backup.catalog.signing import Keys
    from backup.remote import rclone

FOLDER = "standby"
ORDER_FILE = "promoted.json"
_NOTICE_FILE = "primary.json"


class Notice(msgspec.Struct, frozen=True):
    """What the primary's backups cannot show. The primary writes it as `primary.json`.

    Attributes:
        export: the fingerprint that an export would have now.
        token: the token of its current generation.
        highest_revision: the revision at which its last restore or recovery started.
        sequence: the number of its newest update, or 0 if its charm writes no updates.
        moved_to: its folder, if `cluster-name` has changed and it no longer uses this folder.
        dismissed: see `RoleRecord`.
    """

    export: str = ""
    token: str = ""
    highest_revision: int = 0
    sequence: int = 0
    moved_to: str = ""
    dismissed: tuple[str, ...] = ()


_NOTICE = codec.Codec(Notice)
_PROMOTION = codec.Codec(Order)


class Documents:
    """The documents in a primary's folder. Every method raises `RemoteError` if the remote fails.

    `keys` are the primary's signing keys. A document without a valid signature counts as missing.
    """

    def __init__(self, remote: rclone.Remote, folder: str, keys: Keys) -> None:
        self._folder = remote.child(folder)
        self._remote = self._folder.child(FOLDER)
        self._keys = keys

    def read_notice(self) -> Notice | None:
        """Return the primary's notice, or None if there is none."""
        return self._read("primary", _NOTICE)

    def write_notice(self, notice: Notice) -> None:
        """Replace the primary's notice. See `check_own_passphrase` for when that is refused."""
        if (stored := self._remote.find(_NOTICE_FILE)) and not stored.is_readable:
            check_own_passphrase(self._folder)
        self._write(self._remote, "primary", _NOTICE.to_object(notice))

    def read_promotion(self) -> Order | None:
        """Return the record of a promotion, or None if no standby was promoted."""
        # Every unit of a primary polls this. A listing shows in one request that there is none.
        return self._read("promoted", _PROMOTION) if self._remote.find(ORDER_FILE) else None

    def write_promotion(self, order: Order) -> None:
        """Record a promotion, which makes the primary stop."""
        self._write(readable_by_primary(self._remote), "promoted", _PROMOTION.to_object(order))

    def test_write(self) -> None:
        """Check that an order could be written, without writing it."""
        self._remote.put_bytes("write-test", b"test\n")

    def _read(self, kind: str, reader: codec.Codec[Any]) -> Any:
        try:
            document = manifest.load_document(_download(self._remote, f"{kind}.json").decode())
            return reader.read(document) if self._keys.verify(kind, document) else None
        except ValueError:
            return None

    def _write(self, folder: rclone.Remote, kind: str, values: dict[str, Any]) -> None:
        # Every reader has the first key, however old its export is.
        signed = self._keys.first.sign(kind, {"format": manifest.FORMAT, **values}, time.time())
        folder.put_bytes(f"{kind}.json", manifest.dump_document(signed).encode())


def check_own_passphrase(folder: rclone.Remote) -> None:
    """Check that this unit may replace a document that it cannot decrypt, in a primary's folder.

    Usually the operator has dropped that document's passphrase. But a former Juju leader that was
    down while the passphrase changed still has the earlier one, or none, until it runs a hook.
    Such a unit cannot decrypt the newest backup either.

    Raises:
        RemoteError: of kind PASSPHRASE if this unit's passphrase is out of date.
    """
    folder.child(listing.SNAPSHOTS).list()  # This raises if the newest object cannot be decrypted.


def readable_by_primary(folder: rclone.Remote) -> rclone.Remote:
    """Return the folder of the documents, set to encrypt as the primary does.

    A standby may have a newer passphrase. The primary would not obey an order that it cannot read.
    """
    return folder.encrypted_like(_NOTICE_FILE)


def find_order(remote: rclone.Remote, record: RoleRecord, keys: Keys) -> str:
    """Return the label of an order that a primary must obey, or "".

    Only the current folder raises `RemoteError`: the primary may have lost access to the others.
    """
    for name in reversed(record.folders):
        with contextlib.suppress(*([] if name == record.folders[-1] else [RemoteError])):
            order = Documents(remote, name, keys).read_promotion()
            if order and promotion.label(order) not in record.dismissed:
                return promotion.label(order)
    return ""


def download_order(remote: rclone.Remote, folder: str) -> bytes:
    """Return the order file in an application's folder, or b"" if there is none."""
    return _download(remote.child(folder).child(FOLDER), ORDER_FILE)


def parse_unverified_order(data: bytes) -> Order | None:
    """Parse an order without checking its signature. Never stop a cluster because of it."""
    try:
        return _PROMOTION.read(manifest.load_document(data.decode()))
    except ValueError:
        return None


def _download(folder: rclone.Remote, name: str) -> bytes:
    try:
        return folder.get_bytes(name, manifest.MAX_BYTES)
    except RemoteError as error:
        if error.kind is not error_map.Kind.NOT_FOUND:
            raise
    return b""
