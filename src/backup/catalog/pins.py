"""Pins, which protect a backup from retention and deletion until it is unpinned.

A pin is a separate object, `snapshots/<id>.pin.json`. So it can be written even if the store has
locked the manifest, and the manifest's signature stays valid.
"""

from __future__ import annotations

from collections.abc import Mapping, MutableMapping

import msgspec

from backup.catalog import manifest
from backup.remote import lsjson
from machine import codec

SUFFIX = ".pin.json"
MAX_LABEL = 200  # characters


class BackupPin(msgspec.Struct, frozen=True):
    """Who pinned a backup to protect it from deletion, and why.

    Attributes:
        label: the operator's reason, or "" if the pin cannot be read.
        by: the unit on which it was pinned, such as `etcd/0`, and the user if one is known.
        at: when the backup was pinned, in seconds since the epoch.
    """

    label: str = ""
    by: str = ""
    at: float = 0.0

    @property
    def description(self) -> str:
        """The label and its author, for messages."""
        return f"{self.label} ({self.by})" if self.label else "its pin cannot be read"

    def to_result(self) -> dict[str, str]:
        """Return the pin for machine-readable output."""
        return {"label": self.label, "by": self.by, "at": manifest.format_time(self.at)}

    def to_json(self) -> str:
        """Return the pin as it is stored on the remote."""
        pinned = manifest.format_time(self.at)
        return manifest.dump_document({**_PIN.to_object(self), "pinned": pinned})

    @classmethod
    def from_json(cls, text: str) -> BackupPin:
        """Parse a pin. Raise `ValueError` if it is malformed or has an unknown format."""
        return _PIN.read(manifest.load_document(text))


_PIN = codec.Codec(BackupPin, {"at": codec.Form(maximum=manifest.MAX_TIMESTAMP)})


def new_pin(label: str, by: str, at: float) -> BackupPin:
    """Return a pin with the operator's label.

    Raises:
        ValueError: the label is empty, too long or not printable.
    """
    label = label.strip()
    if not label.isprintable() or not 0 < len(label) <= MAX_LABEL:
        raise ValueError(
            f"the label must be one line of 1 to {MAX_LABEL} characters that says why the backup "
            "is kept. Nothing was pinned"
        )
    return BackupPin(label, by, float(int(at)))


def pop_pins(
    objects: MutableMapping[str, lsjson.RemoteObject], texts: Mapping[str, str]
) -> dict[str, BackupPin]:
    """Remove the pins from `objects`, and return them by backup ID.

    A pin that cannot be read still protects its backup. Both mappings are by object name. `texts`
    has the contents that could be read.
    """
    found: dict[str, BackupPin] = {}
    for name in [name for name in objects if name.endswith(SUFFIX)]:
        backup_id = name.removesuffix(SUFFIX)
        if manifest.ID.fullmatch(backup_id):
            del objects[name]
            try:
                found[backup_id] = BackupPin.from_json(texts.get(name, ""))
            except ValueError:
                found[backup_id] = BackupPin()
    return found
