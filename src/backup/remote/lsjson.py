"""Parse the output of `rclone lsjson`. It comes from the store, so it is untrusted."""

from __future__ import annotations

import datetime
from typing import Annotated

import msgspec

from backup.remote.encryption import Encryption
from machine import untrusted

# The archive storage classes of S3 and Azure. Google's ARCHIVE and S3's GLACIER_IR are not listed,
# because their objects can be read directly.
_ARCHIVE_CLASSES = ("GLACIER", "DEEP_ARCHIVE", "Archive")


class RemoteObject(msgspec.Struct, frozen=True, gc=False):
    """One object on the remote.

    Attributes:
        name: relative to the listed folder.
        size: in bytes.
        modified: seconds since the epoch by the remote's clock, or 0 if it is unknown.
        archive_class: its storage class if that is an archive class, such as Glacier; otherwise
            "". Such an object must be retrieved before it can be read, and keeps its class
            afterwards.
        key: identifies the passphrase that encrypts it, or is "". `read_line` does not set it.
        encryption: what that key means for the remote's passphrases.
    """

    name: str
    size: int
    modified: float
    archive_class: str = ""
    key: str = ""
    encryption: Encryption = Encryption.CURRENT

    @property
    def is_readable(self) -> bool:
        """Whether the remote has the passphrase that this object needs, if it needs one."""
        return self.encryption is not Encryption.UNKNOWN

    @property
    def recency(self) -> tuple[float, bool]:
        """A value that sorts objects from oldest to newest, even if their times are equal."""
        return self.modified, self.encryption is Encryption.CURRENT


class _Line(msgspec.Struct, rename="pascal", gc=False):
    """The fields of a line that the charm uses."""

    path: Annotated[str, msgspec.Meta(min_length=1, max_length=4096)]
    size: int
    mod_time: object = None
    tier: object = None


_LINE = msgspec.json.Decoder(_Line)


def read_line(line: bytes) -> RemoteObject | None:
    """Return the object on one line of a listing, or None if it has none or a malformed one.

    Raises:
        untrusted.InputError: the line is not valid JSON.
    """
    text = line.strip(b"[], \r")
    if not text:
        return None
    try:
        found = _LINE.decode(text)
    except msgspec.ValidationError:
        return None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise untrusted.InputError("it is not JSON") from error
    archive_class = str(found.tier) if found.tier in _ARCHIVE_CLASSES else ""
    return RemoteObject(found.path, found.size, _seconds(found.mod_time), archive_class)


def _seconds(stamp: object) -> float:
    """Convert an RFC 3339 time to seconds since the epoch, or to 0 if it is malformed."""
    try:
        at = datetime.datetime.fromisoformat(stamp) if isinstance(stamp, str) else None
        return at.timestamp() if at and at.tzinfo else 0.0
    except (ValueError, OverflowError):
        return 0.0
