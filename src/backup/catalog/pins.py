"""Pins: backups that stay until somebody lets them go, whatever retention says.

A record of its own beside the backup, `snapshots/<id>.pin.json`: a store that locks the manifest
takes it all the same, and the manifest keeps its code.
"""

from __future__ import annotations

import dataclasses
import json
from typing import TYPE_CHECKING

from backup.catalog import manifest
from backup.remote import lsjson
from machine import codec, untrusted

if TYPE_CHECKING:
    from collections.abc import Mapping, MutableMapping


SUFFIX = ".pin.json"
FORMAT = 1
LONGEST = 200  # characters of a label


@dataclasses.dataclass(frozen=True)
class Pin:
    """Who pinned a backup, and why; the JSON beside it.

    Attributes:
        label: why, in the words of who did it; "" where the record cannot be read.
        by: the unit that it was done on, `etcd/0`, and the person where the machine knows one.
        at: when, seconds since the epoch.
    """

    label: str = ""
    by: str = ""
    at: float = 0.0

    @property
    def words(self) -> str:
        """Who and why, for a sentence."""
        return f"{self.label} ({self.by})" if self.label else "its pin cannot be read"

    def record(self) -> dict[str, str]:
        """It for a program."""
        return {"label": self.label, "by": self.by, "at": manifest.stamp(self.at)}

    def to_json(self) -> str:
        """The record as the remote holds it."""
        raw = {"format": FORMAT, **_PIN.to_object(self), "pinned": manifest.stamp(self.at)}
        return json.dumps(raw, indent=2, sort_keys=True) + "\n"

    @classmethod
    def from_json(cls, text: str) -> Pin:
        """Read a record.

        Raises:
            ValueError: it is none, or a newer format's.
        """
        raw = untrusted.json_object(text, manifest.LARGEST, depth=4)
        if raw.get("format") != FORMAT:
            raise ValueError("its format is not the one known here")
        return _PIN.read(raw)


_PIN = codec.Codec(Pin, {"at": codec.Form(most=manifest.LATEST)}, otherwise=codec.Form())


def labelled(label: str, by: str, at: float) -> Pin:
    """A pin of what an operator gives.

    Raises:
        ValueError: the label is none, in one sentence.
    """
    label = label.strip()
    if not label.isprintable() or not 0 < len(label) <= LONGEST:
        raise ValueError(
            f"the label has to say in one line of up to {LONGEST} characters why the backup "
            "stays: nothing was pinned"
        )
    return Pin(label, by, float(int(at)))


def take(there: MutableMapping[str, lsjson.Entry], texts: Mapping[str, str]) -> dict[str, Pin]:
    """The pins among the objects of a folder, by id of their backups; they are taken out.

    One that cannot be read holds as well: what it protects is not to be lost for that.

    Args:
        there: the objects by name.
        texts: contents of those that could be read.
    """
    found: dict[str, Pin] = {}
    for name in [name for name in there if name.endswith(SUFFIX)]:
        wanted = name.removesuffix(SUFFIX)
        if manifest.ID.fullmatch(wanted):
            del there[name]
            try:
                found[wanted] = Pin.from_json(texts.get(name, ""))
            except ValueError:
                found[wanted] = Pin()
    return found
