"""Recognise, by its first bytes, a file that an operator took for a snapshot."""

from __future__ import annotations

import re

from etcd.storage import bbolt

_DECRYPT = "Decrypt it first"
_COPY_AGAIN = "Copy the original again with juju scp"
_KINDS = (
    (rb"age-encryption\.org/|-----BEGIN AGE ", f"is encrypted with age. {_DECRYPT}"),
    # OpenPGP starts with the packet of a session key: its tag, its length and its version.
    (
        rb"-----BEGIN PGP MESSAGE|(?:[\x84\x8c\xc1\xc3].|[\x85\xc1]..)[\x03-\x06]",
        f"is encrypted with GPG. {_DECRYPT}",
    ),
    (rb"Salted__|U2FsdGVkX1", f"is encrypted with OpenSSL. {_DECRYPT}"),
    (rb"\$ANSIBLE_VAULT;", f"is encrypted with Ansible Vault. {_DECRYPT}"),
    (
        rb"7z\xbc\xaf\x27\x1c|Rar!\x1a\x07|\x04\x22\x4d\x18",
        "is packed with 7-Zip, RAR or LZ4. Extract the snapshot yourself first",
    ),
    (rb"\xff\xfe", f"was converted to UTF-16, as > does in PowerShell. {_COPY_AGAIN}"),
    (rb"A{10}[A-Za-z0-9+/]{50}", "is encoded in base64. Decode it first"),
    (
        rb"\s*(?i:<\?xml|<!doctype|<html)",
        "is a web page or a server's error message, so its download failed. Download it again",
    ),
    (
        rb'\s*\{\s*"',
        "is JSON, such as a backup's manifest or an export of keys. Give the snapshot itself",
    ),
)


def describe(head: bytes) -> str:
    """Return what a file is and what to do, to follow its name in a message; "" if unknown.

    `head` is the start of a file that is neither a database nor a supported archive.
    """
    if (at := head.find(bbolt.MAGIC.to_bytes(4, "little"))) > bbolt.PAGE.size:
        return f"has {at - bbolt.PAGE.size} extra bytes before the database. {_COPY_AGAIN}"
    return next((text for start, text in _KINDS if re.match(start, head, re.DOTALL)), "")
