"""The list of client certificates that were issued to operators, as stored in the databags."""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterable
from typing import Annotated, Any, NamedTuple

import msgspec

from machine import untrusted
from machine.untrusted import InputError

REMEMBERED = 30 * 86400
"""Seconds for which a certificate stays in the lists after it has expired."""
ADMIN = "admin"
"""How results name the access of a user with etcd's role `root`."""
_KEY_TYPES = ("ec", "rsa")
_SERIAL = re.compile(r"[0-9a-f]{1,40}")
_UNIT = re.compile(r"[a-z][a-z0-9-]{0,62}/[0-9]{1,9}")
_SIGNER = re.compile(r"[0-9a-f]{0,64}")
_MAX_NAME_LENGTH = 64  # characters of a common name
MAX_VALID = 500
"""No certificate is issued while this many are valid, because each must stay revocable.

The successor of a user's only certificate is still issued, so at most twice as many are valid.
"""
MAX_PER_UNIT = 100
"""The length beyond which a unit's own list keeps only valid certificates."""
# In characters. An entry can be long, because JSON needs six characters for a non-ASCII letter.
_MAX_TEXT_LENGTH = 2 * 4096 * MAX_VALID
_UnixTime = Annotated[int, msgspec.Meta(ge=0, lt=10**12)]


class Access(NamedTuple):
    """What a certificate's etcd user may do while authentication is on.

    The default is etcd's role `root`: all keys, and the administration of users and members.

    Attributes:
        prefix: the key prefix that the user is limited to, or "" for all keys.
        gateway: whether the certificate is for etcd's JSON gateway. Such a certificate has no
            common name, and the user logs in with a password.
    """

    prefix: str = ""
    read_only: bool = False
    gateway: bool = False

    @property
    def limited(self) -> bool:
        """Whether the user is limited to a key prefix or to reading."""
        return bool(self.prefix) or self.read_only

    def describe(self) -> str:
        """Return the access as text for an operator, such as `read-only /app/` or `admin`."""
        if not self.limited:
            return ADMIN
        return f"{'read-only' if self.read_only else 'read-write'} {self.prefix}".rstrip()


FULL_ACCESS = Access()


class IssuedCertificate(msgspec.Struct, frozen=True):
    """A client certificate that was issued to an operator.

    Attributes:
        serial: the serial number in hexadecimal, without leading zeros.
        name: the etcd user. This is also the common name, except in a certificate for the JSON
            gateway.
        issued_at: when the certificate was issued, in Unix seconds.
        expires_at: when it expires, in Unix seconds.
        unit: the unit that issued it, such as `etcd/0`.
        signer: the short fingerprint of its CA, or "" if an earlier charm revision issued it.
        access: what the etcd user may do.
        key_type: `ec` or `rsa`, or "" if an earlier charm revision issued it.
    """

    serial: str
    name: str
    issued_at: int
    expires_at: int
    unit: str
    signer: str = ""
    access: Access = FULL_ACCESS
    key_type: str = ""


def read(text: str) -> tuple[IssuedCertificate, ...]:
    """Parse the output of `to_text`. Malformed entries are left out."""
    if not text:
        return ()
    try:
        entries = untrusted.json_object(text, _MAX_TEXT_LENGTH, depth=3)
    except InputError:
        return ()
    return latest(filter(None, (_parse_entry(*entry) for entry in entries.items())))


def unexpired(texts: Iterable[str], now: float) -> tuple[IssuedCertificate, ...]:
    """Return the certificates in `texts` that expire after `now`, newest first.

    Each text is a list of issued certificates, as written by `to_text`.
    """
    return latest((each for text in texts for each in read(text)), now=now)


class _Entry(msgspec.Struct, array_like=True):
    """The array that is stored for a certificate. See `IssuedCertificate` and `Access`.

    Earlier charm revisions wrote fewer fields, and later revisions may write more.
    """

    name: str
    issued_at: _UnixTime
    expires_at: _UnixTime
    unit: str
    signer: str = ""
    prefix: str = ""
    read_only: bool = False
    gateway: bool = False
    key_type: Any = ""  # An unknown value must not hide the certificate from a revocation.


def _parse_entry(serial: str, stored: Any) -> IssuedCertificate | None:
    """Parse one entry, or return None if it is malformed."""
    try:
        entry = msgspec.convert(stored, _Entry)
    except msgspec.ValidationError:
        return None
    patterns = ((_SERIAL, serial), (_SIGNER, entry.signer), (_UNIT, entry.unit))
    if not entry.prefix.isprintable() or not all(each.fullmatch(text) for each, text in patterns):
        return None
    return IssuedCertificate(
        serial,
        untrusted.printable(entry.name, _MAX_NAME_LENGTH),
        entry.issued_at,
        entry.expires_at,
        entry.unit,
        entry.signer,
        Access(entry.prefix, entry.read_only, entry.gateway),
        entry.key_type if entry.key_type in _KEY_TYPES else "",
    )


def to_text(certificates: Iterable[IssuedCertificate]) -> str:
    """Return the list of certificates as JSON, or "" if the list is empty."""
    entries = {
        each.serial: [
            *(each.name, each.issued_at, each.expires_at, each.unit, each.signer),
            *(each.access if each.access != FULL_ACCESS or each.key_type else ()),
            *filter(None, [each.key_type]),
        ]
        for each in certificates
    }
    return json.dumps(entries, sort_keys=True) if entries else ""


def shorten(
    known: Iterable[IssuedCertificate], valid: Container[IssuedCertificate], most: int
) -> list[IssuedCertificate]:
    """Return `known` without its oldest invalid certificates, so that at most `most` are left.

    A valid certificate is kept even beyond `most`, because it could not be revoked otherwise.
    """
    ordered = sorted(known, key=lambda each: (each not in valid, -each.issued_at, each.serial))
    return [each for place, each in enumerate(ordered) if place < most or each in valid]


def latest(
    certificates: Iterable[IssuedCertificate], now: float = 0.0
) -> tuple[IssuedCertificate, ...]:
    """Return the unexpired certificates, newest first. Of duplicates, the last one is kept."""
    unique = {each.serial: each for each in certificates if each.expires_at > now}
    return tuple(sorted(unique.values(), key=lambda each: (-each.issued_at, each.serial)))
