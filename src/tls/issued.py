"""Client certificates that people were handed: who has one, since when, and until when."""

from __future__ import annotations

import dataclasses
import json
import re
from typing import TYPE_CHECKING, Any

from machine import untrusted
from machine.untrusted import InputError

if TYPE_CHECKING:
    from collections.abc import Iterable

_SERIAL = re.compile(r"[0-9a-f]{1,40}")
_UNIT = re.compile(r"[a-z][a-z0-9-]{0,62}/[0-9]{1,9}")
_SIGNER = re.compile(r"[0-9a-f]{0,64}")
_LONGEST_NAME = 64  # of a certificate's common name
_OF_ONE = 100  # that one unit tells of, those that end last
_MOST = 500  # that the application remembers
_LARGEST = 512 * _MOST  # characters of a text: JSON has six for a letter that is not ASCII


@dataclasses.dataclass(frozen=True)
class IssuedCertificate:
    """One certificate.

    Attributes:
        serial: its number, hexadecimal, without leading zeros.
        name: common name.
        made: when it was handed out, Unix seconds.
        until: when it ends, Unix seconds.
        unit: who made it, `etcd/0`.
        signer: mark of the authority that signed it, "" where an earlier revision made it.
    """

    serial: str
    name: str
    made: int
    until: int
    unit: str
    signer: str = ""


def read(text: str) -> tuple[IssuedCertificate, ...]:
    """What `to_text` wrote; what cannot be read is left out."""
    if not text:
        return ()
    try:
        told = untrusted.json_object(text, _LARGEST, depth=3)
    except InputError:
        return ()
    found = (_one(serial, each) for serial, each in told.items())
    return latest(each for each in found if each is not None)


def unexpired(texts: Iterable[str], now: float) -> tuple[IssuedCertificate, ...]:
    """All that these texts tell of and that have not ended, the newest first; Unix seconds."""
    return latest((one for text in texts for one in read(text)), now=now)


def _one(serial: str, told: Any) -> IssuedCertificate | None:
    try:
        name, made, until, unit, *later = told
    except (TypeError, ValueError):
        return None
    signer = later[0] if later else ""
    numbers = all(type(each) is int and 0 <= each < 10**12 for each in (made, until))
    texts = all(isinstance(each, str) for each in (name, unit, signer))
    texts = texts and _SERIAL.fullmatch(serial) and _SIGNER.fullmatch(signer)
    if not (numbers and texts and _UNIT.fullmatch(unit)):
        return None
    return IssuedCertificate(
        serial, untrusted.printable(name, _LONGEST_NAME), made, until, unit, signer
    )


def to_text(handed: Iterable[IssuedCertificate]) -> str:
    """The same as text, "" for none."""
    told = {
        each.serial: [each.name, each.made, each.until, each.unit, each.signer] for each in handed
    }
    return json.dumps(told, sort_keys=True) if told else ""


def with_entry(
    known: Iterable[IssuedCertificate], new: IssuedCertificate
) -> tuple[IssuedCertificate, ...]:
    """What one unit tells of, with one more."""
    return latest((*known, new), _OF_ONE, float(new.made))


def latest(
    handed: Iterable[IssuedCertificate], most: int = _MOST, now: float = 0.0
) -> tuple[IssuedCertificate, ...]:
    """Those that end last, each once, without those that have ended; the newest first."""
    each = {one.serial: one for one in handed if one.until > now}
    kept = sorted(each.values(), key=lambda one: (-one.until, one.serial))[:most]
    return tuple(sorted(kept, key=lambda one: (-one.made, one.serial)))
