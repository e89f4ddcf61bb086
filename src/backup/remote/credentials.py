"""Find the secrets among a remote's settings, and remove them from errors and reports."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

REDACTED = "[redacted]"
_MIN_SECRET = 4  # characters; a shorter secret could be guessed from where text is redacted
_SECRET_NAME = re.compile(
    r"key|pass|secret|token|credential|account|sas_|headers|pem|cookie|grant|connection_string",
    re.IGNORECASE,
)
_SWITCHES = ("true", "false")
_PIECE = re.compile(r"[A-Za-z0-9+/_%-]{12,}")
_PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(-----END [A-Z ]*-----|\Z)", re.S)
_URL_PASSWORD = re.compile(r"(?<=://)[^\s/@]+(?=@)")
_URL_QUERY = re.compile(r"(https?://[^\s?\"']{1,2000}\?)[^\s\"']+")


def find(settings: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield the values whose names suggest a secret, and the long pieces of each.

    An error may quote only a piece: a line of a PEM key, a field of a JSON token, or the signature
    in a URL.
    """
    for name, value in settings:
        is_path = name.lower().endswith("_file") and value.startswith("/")
        if _SECRET_NAME.search(name) and not is_path and value.lower() not in _SWITCHES:
            yield value
            yield from _PIECE.findall(value.replace(r"\n", " "))


def remove(text: str, secrets: Iterable[str]) -> str:
    """Return text without `secrets`, private keys, and credentials in URLs."""
    text = _PRIVATE_KEY.sub(REDACTED, text)
    usable = {each for each in secrets if len(each) >= _MIN_SECRET}
    for secret in sorted(usable, key=len, reverse=True):
        text = text.replace(secret, REDACTED)
    return _URL_QUERY.sub(rf"\1{REDACTED}", _URL_PASSWORD.sub(REDACTED, text))
