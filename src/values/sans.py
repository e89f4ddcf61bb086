"""Lists of subject alternative names (SANs): host names and IP addresses."""

from __future__ import annotations

import ipaddress
import re

from values.invalid import InvalidValueError, quote

MAX_ENTRIES = 32
_LABEL = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_-]{0,61}[A-Za-z0-9])?")
_COMMENT = re.compile(r"(?:^|(?<=\s))#.*")
_TYPE = re.compile(r"\b(dns|ip)(?: address)?:[ \t]*", re.IGNORECASE)


def parse(text: str) -> tuple[str, ...]:
    """Return the names and addresses in a list, without duplicates.

    Entries are separated by spaces or commas, or form a YAML list. An entry may have OpenSSL's
    `DNS:` or `IP:` prefix, and a host name may end in a dot. The placeholders `{unit}` and
    `{hostname}` are kept for `expand`.

    A YAML parser cannot be used: it would read `{unit}` as a mapping and `*.lan` as an alias.
    """
    text = _TYPE.sub(lambda match: f"{match[1]}:", _COMMENT.sub("", text))
    words = (word.strip("[]\"'") for word in re.split(r"[\s,]+", text))
    entries = tuple(dict.fromkeys(_parse_entry(word) for word in words if word not in ("", "-")))
    if len(entries) > MAX_ENTRIES:
        raise InvalidValueError(f"The list has {len(entries)} entries. Use at most {MAX_ENTRIES}")
    return entries


def expand(entry: str, unit: str, hostname: str) -> str:
    """Return an entry with its placeholders filled in. The unit `etcd/0` becomes `etcd-0`."""
    return entry.replace("{unit}", unit.replace("/", "-")).replace("{hostname}", hostname)


def is_ip(host: str) -> bool:
    """Return whether the host is an IP address rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _parse_entry(word: str) -> str:
    prefix = _TYPE.match(word)
    kind = prefix[1].lower() if prefix else ""
    value = word[prefix.end() :].strip("[]") if prefix else word
    # Reject an IPv6 zone, as in fe80::1%eth0. A certificate cannot hold it, so the certificate
    # would never match the option, and every hook would issue a new one.
    if kind != "dns" and is_ip(value) and "%" not in value:
        return value
    name = value.removesuffix(".")
    if kind != "ip" and _is_host_name(expand(name, "etcd/0", "machine-0")):
        return name.lower()
    expected = {"dns": "a host name", "ip": "an IP address", "": "a host name or an IP address"}
    raise InvalidValueError(f"{quote(word)} is not {expected[kind]}")


def _is_host_name(text: str) -> bool:
    labels = text.removeprefix("*.").split(".")
    mistyped_address = all(label.isdigit() for label in labels)
    return len(text) <= 253 and not mistyped_address and all(map(_LABEL.fullmatch, labels))
