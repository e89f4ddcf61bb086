"""Sign documents on the remote with an HMAC, to show that this application wrote them.

Anyone with write access to the store can change its objects, but a valid signature needs one of
the application's keys. A new key is created each year. It is used only after a delay, and old
keys still verify. The first key is never dropped, so that a primary and all its standbys always
have one key in common. A newly deployed application has different keys.
"""

from __future__ import annotations

import hmac
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any

import msgspec

import records
from machine import codec, untrusted

SECRET = "backup-keys"  # noqa: S105  the secret's label, and its one field
ROTATION_AGE = 365 * 86400.0  # seconds
ACTIVATION_DELAY = 35 * 86400.0
"""Seconds between creating a key and signing with it.

A standby whose charm reads no updates asks for a new export during this time.
"""
_MAX_KEYS = 12  # how many of the newest keys are kept, in addition to the first
_KEY_BYTES = 32
_SHORT_DIGITS = 32  # hexadecimal digits, or 128 bits
_SIGNATURE_FIELD, _KEY_FIELD = "hmac_sha256", "hmac_key"


class Key(records.Redacted, frozen=True):
    """A signing key.

    `name` is public, and is stored with each signature. `value` is the secret, in hexadecimal.
    `made_at` is a Unix time.
    """

    REDACTED = ("value",)

    name: str
    value: str
    made_at: float


class Keys(msgspec.Struct, frozen=True):
    """The application's signing keys, newest first. Empty until the leader creates the first."""

    keys: tuple[Key, ...] = ()

    def __bool__(self) -> bool:
        """Return whether there is at least one key."""
        return bool(self.keys)

    @property
    def fingerprint(self) -> str:
        """A string that changes with the keys and reveals no secret."""
        return " ".join(key.name for key in self.keys)

    def rotated(self, now: float) -> Keys:
        """Return these keys, adding a new key if there is none or the newest is a year old."""
        if self.keys and now - self.keys[0].made_at < ROTATION_AGE:
            return self
        made = Key(secrets.token_hex(4), secrets.token_hex(_KEY_BYTES), float(int(now)))
        return Keys((made, *self.keys[:-1])[:_MAX_KEYS] + self.first.keys)

    @property
    def first(self) -> Keys:
        """Only the application's first key."""
        return Keys(self.keys[-1:])

    def digest(self, text: str) -> str:
        """Return a hash of a secret text. Without the keys, it does not help to guess the text."""
        first = self.keys[-1].value if self.keys else ""
        return hmac.new(first.encode(), f"digest {text}".encode(), "sha256").hexdigest()[:16]

    def extended(self, later: Keys) -> Keys:
        """Return these keys, and those that the same application has created since."""
        return Keys((*(key for key in later.keys if key not in self.keys), *self.keys))

    def sign(self, kind: str, document: Mapping[str, Any], now: float) -> dict[str, Any]:
        """Return a document with its signature added, or unchanged if there are no keys.

        The signature is valid only for the same `kind` of document. `now` is a Unix time.
        """
        if not self.keys:
            return dict(document)
        key = self._signing_key(now)
        named = {**document, _KEY_FIELD: key.name}
        return {**named, _SIGNATURE_FIELD: _hmac(key, kind, canonical(named))}

    def _signing_key(self, now: float) -> Key:
        active = [key for key in self.keys if now - key.made_at >= ACTIVATION_DELAY]
        return active[0] if active else self.keys[-1]

    def verify(self, kind: str, document: Mapping[str, Any]) -> bool:
        """Return whether one of these keys signed the document.

        `document` must be whole as it was read, including unknown fields.
        """
        signature = document.get(_SIGNATURE_FIELD)
        if not isinstance(signature, str) or not signature.isascii():
            return False
        named = {name: value for name, value in document.items() if name != _SIGNATURE_FIELD}
        matching = (key for key in self.keys if key.name == document.get(_KEY_FIELD))
        text = canonical(named)
        return any(hmac.compare_digest(_hmac(key, kind, text), signature) for key in matching)

    def short_signature(self, kind: str, text: str, now: float) -> str:
        """Sign a document, and return `<signing key name>-<shortened HMAC>` for a file name.

        `text` is the document's `canonical` form. Return "" if there are no keys. The other
        arguments are as for `sign`.
        """
        if not self.keys:
            return ""
        key = self._signing_key(now)
        return f"{key.name}-{_hmac(key, kind, text)[:_SHORT_DIGITS]}"

    def verify_short(self, kind: str, text: str, signature: str) -> bool:
        """Return whether `signature` is a valid result of `short_signature` for the text."""
        name, _, digits = signature.rpartition("-")
        for key in self.keys:
            if key.name == name and hmac.compare_digest(
                _hmac(key, kind, text)[:_SHORT_DIGITS], digits
            ):
                return True
        return False

    def to_json(self) -> str:
        """Return the keys with their secrets. Store this only in a Juju secret or a 0600 file."""
        return json.dumps([_STORED.to_object(key) for key in self.keys], sort_keys=True)

    @classmethod
    def from_json(cls, text: str) -> Keys:
        """Parse the output of `to_json`.

        Raises:
            ValueError: the text is malformed.
        """
        try:
            made = tuple(map(_STORED.read, untrusted.json_list(text, 2 * _MAX_KEYS)))
        except (TypeError, ValueError) as error:
            raise ValueError(
                "the keys with which this application signs backups cannot be read"
            ) from error
        return cls(made)


FORMS = {"value": codec.Form(re.compile("([0-9a-f]{2}){1,64}"))}
_STORED = codec.Codec(Key, FORMS)


def _hmac(key: Key, kind: str, text: str) -> str:
    """Return the HMAC-SHA256 (RFC 2104) of the kind and the `canonical` text of a document."""
    return hmac.digest(bytes.fromhex(key.value), f"{kind}\n{text}".encode(), "sha256").hex()


def read_signer(document: Mapping[str, Any]) -> str:
    """Return the name of the key that a document claims to be signed with, or ""."""
    name = document.get(_KEY_FIELD)
    return name if isinstance(name, str) else ""


def canonical(document: Mapping[str, Any]) -> str:
    """Return canonical JSON: sorted keys, no white space, ASCII, and Python's number format."""
    return json.dumps(document, sort_keys=True, separators=(",", ":"), allow_nan=False)
