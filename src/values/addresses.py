"""Addresses at which clients reach a cluster: a host name or an IP address, and a port."""

from __future__ import annotations

import ipaddress
import re

from values import sans
from values.invalid import InvalidValueError, quote

MAX_ENTRIES = 16
_ADDRESS = re.compile(
    r"(?:(?P<scheme>[a-z][a-z0-9+.-]*)://)?"
    r"(?:\[(?P<ipv6>[0-9a-f:.]+)\]|(?P<host>[a-z0-9_.-]+))"
    r"(?::(?P<port>[0-9]{1,9}))?/?"
)
_EXAMPLE = "Use HOST or HOST:PORT, such as etcd.example.com or 10.0.0.5:2379"


def parse(text: str, default_port: int) -> tuple[str, ...]:
    """Return the addresses in a list as sorted, distinct URLs of the form `https://HOST:PORT`.

    Entries are separated by spaces or commas, or form a YAML list. Each is a host, a host with a
    port, or an HTTPS URL without a path.
    """
    text = text.strip()
    if text.startswith("[") and text.endswith("]") and not _is_ipv6(text[1:-1]):
        inner = text[1:-1]
        # Strip the brackets of a YAML list, but not those of IPv6 addresses, as in `[::1], [::2]`.
        text = inner if inner.find("[") <= inner.find("]") else text
    words = (word.strip("\"'") for word in re.split(r"[\s,]+", text))
    urls = {parse_entry(word, default_port) for word in words if word not in ("", "-")}
    if len(urls) > MAX_ENTRIES:
        raise InvalidValueError(f"The list has {len(urls)} addresses. Use at most {MAX_ENTRIES}")
    return tuple(sorted(urls))


def parse_entry(word: str, default_port: int) -> str:
    """Return one address as `https://HOST:PORT`."""
    match = _ADDRESS.fullmatch((f"[{word}]" if _is_ipv6(word) else word).lower())
    if match is None:
        raise InvalidValueError(f"{quote(word)} is not an address. {_EXAMPLE}")
    if match["scheme"] not in (None, "https"):
        raise InvalidValueError(f"etcd serves only HTTPS. Remove {match['scheme']}://")
    port = int(match["port"] or default_port)
    if not 1 <= port <= 65535:
        raise InvalidValueError(f"{port} is not a port. Use a number from 1 to 65535")
    host = _parse_host(match["ipv6"] or match["host"])
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"


def _is_ipv6(text: str) -> bool:
    return ":" in text and sans.is_ip(text)


def _parse_host(host: str) -> str:
    if not sans.is_ip(host):
        try:
            return sans.parse(f"DNS:{host}")[0]
        except InvalidValueError as error:
            raise InvalidValueError(
                f"{quote(host)} is not a host name or an IP address"
            ) from error
    address = ipaddress.ip_address(host)
    if address.is_unspecified or address.is_multicast:
        raise InvalidValueError(f"Clients cannot connect to {address}. {_EXAMPLE}")
    return str(address)
