"""What a standby's keeper knows of its primary, and whether that is current."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

from backup import keeper_files
from backup.catalog import signing
from backup.catalog.signing import Keys
from machine import codec

if TYPE_CHECKING:
    from backup.standby.documents import Notice
    from backup.standby.updates import Update

MISSING_UPDATE = (
    "the primary's latest revocations and client records have not arrived. Check that the keeper "
    "on its leader can write to the remote"
)


class Primary(msgspec.Struct, frozen=True):
    """What a standby needs in order to read its primary's folder. It holds secrets.

    Attributes:
        folder: the primary's folder on the remote.
        keys: its signing keys.
        interval: the seconds between its uploads to the archive.
        export: the fingerprint of the export or the update that these values come from.
        sequence: the number of that export or update; 0 from a charm that writes no updates.
        partial: the export has no records of clients, and no update has supplied them.
        ca_keys: a hash of each private key of the client CA in the export; () if unknown.
        ca_replaced: the primary's client CA has a key that the export lacks.
    """

    folder: str
    keys: Keys
    interval: float
    export: str = ""
    sequence: int = 0
    partial: bool = False
    ca_keys: tuple[str, ...] = ()
    ca_replaced: bool = False

    def to_json(self) -> str:
        """Return the text for `Secrets.primary`."""
        return _CODEC.to_json(self)

    def updated(self, update: Update | None) -> Primary:
        """Return these values after an update. Ignore an update that is older than they are."""
        if update is None or update.sequence < self.sequence:
            return self
        return structs.replace(
            self,
            keys=self.keys.extended(update.keys),
            interval=update.interval,
            export=update.export,
            sequence=update.sequence,
            partial=False,
            ca_replaced=bool(self.ca_keys and set(update.ca_keys) - set(self.ca_keys)),
        )

    def lacks_update(self, notice: Notice | None) -> bool:
        """Return whether the primary is known to have made an update that has not arrived."""
        return self.partial or (notice is not None and notice.sequence > self.sequence)

    def needs_export(self, notice: Notice | None) -> bool:
        """Return whether something has changed that only a new export can bring."""
        if notice is not None and not notice.sequence and notice.export != self.export:
            return True  # The primary runs a charm that writes no updates.
        return self.ca_replaced

    def key_warning(self, now: float) -> str:
        """Return a warning if a primary that writes no updates will soon use a new signing key."""
        due = self.keys.keys[0].made_at + signing.ROTATION_AGE if self.keys else 0.0
        if self.sequence or not due or now < due - signing.ACTIVATION_DELAY:
            return ""
        day = time.strftime("%Y-%m-%d", time.gmtime(due))
        return f"cannot follow the primary's new signing key from {day}. Run `juju refresh` there"


_CODEC = codec.Codec(Primary)


def parse(text: str) -> Primary | None:
    """Return the values in `Secrets.primary`, or None if it is empty or damaged."""
    try:
        return _CODEC.read_json(text)
    except ValueError:
        return None


def read() -> Primary | None:
    """Return the primary that this unit's keeper follows, if any."""
    return parse(keeper_files.SECRETS.read().primary)


def write(primary: Primary | None) -> None:
    """Have this unit's keeper follow a primary, or none."""
    keeper_files.update(keeper_files.SECRETS, primary=primary.to_json() if primary else "")
