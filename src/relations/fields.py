"""Reads the fields that other applications write, each within a limit on its length."""

from __future__ import annotations

import logging
from collections.abc import Mapping

from machine.untrusted import InputError
from tls import certificate
from values import lengths
from values.invalid import InvalidValueError

log = logging.getLogger(__name__)

LIMITS = {
    lengths.LIST: ("endpoints", "hosts", "attributes"),
    certificate.MAX_PEM_BYTES: ("ca", "chain", "cert", "key", "mtls-cert", "tls-ca-chain"),
    1 << 20: ("requests", "data"),
    4 << 20: ("certificates", "request_errors", "processed_client_requests"),
}
"""The fields that may have more than `lengths.VALUE` characters, by their limit."""


def get_limit(key: str) -> int:
    """Return the most characters of a field. A prefix such as `etcd_0.server.` is ignored."""
    name = key.rpartition(".")[2]
    return next((limit for limit, names in LIMITS.items() if name in names), lengths.VALUE)


def read_field(bag: Mapping[str, str], key: str) -> str:
    """Return a field, or "" if it is missing.

    Raises:
        InputError: it is too long. The message has no part of the value.
    """
    text = bag.get(key, "")
    try:
        lengths.check(text, get_limit(key))
    except InvalidValueError as error:
        raise InputError(f"the field {key[-80:]} is too long. {error}") from error
    return text


def read_or_ignore(bag: Mapping[str, str], key: str) -> str:
    """Return a field, or "" if it is missing or too long. Use it only where "" does no harm."""
    try:
        return read_field(bag, key)
    except InputError as error:
        log.warning("Ignoring relation data, because %s", error)
        return ""
