"""The `attributes` of the `s3` interface: HTTP headers that the provider wants on each upload."""

from __future__ import annotations

import re

import msgspec

from backup.remote import settings as remote_settings
from machine import untrusted
from machine.untrusted import InputError

_MAX_HEADERS = 100
_NAME = r"[A-Za-z][A-Za-z0-9_.-]{0,127}"
_HEADER = re.compile(rf"({_NAME})\s*[=:](.*)", re.DOTALL)
# A comma may also be part of a value, as in `Cache-Control=no-cache,max-age=0`.
_SEPARATOR = re.compile(r",(?!\s*(?:max-age|s-maxage|stale-[a-z-]+)=)(?=\s*[\w.-]{1,128}\s*[=:])")
_VALUE = re.compile(r"[ -~]{1,2048}")
_TOKEN = re.compile(r"[A-Za-z0-9_-]{1,64}")

_ENCRYPTION = "x-amz-server-side-encryption"
_KMS_KEY = "x-amz-server-side-encryption-aws-kms-key-id"
# This also finds a malformed entry. A bucket key only changes the cost of the bucket's encryption.
_ASKS_FOR_ENCRYPTION = re.compile(rf"{_ENCRYPTION}(?!-bucket-key)", re.IGNORECASE)
# The headers that rclone can add to an upload. Content-Encoding is left out, because rclone would
# then try to decode the object on download.
_UPLOAD_HEADER = re.compile(
    r"cache-control|content-(disposition|language|type)|x-amz-tagging|x-amz-meta-.+"
)


class Attributes(msgspec.Struct, frozen=True):
    """The provider's headers, grouped by how rclone applies them. A missing header is "".

    Attributes:
        encryption: the server-side encryption.
        acl: the canned ACL of new objects.
        upload_headers: other headers that rclone can send, as pairs of name and value.
        warnings: a message for each attribute that is not applied.
    """

    encryption: str = ""
    kms_key: str = ""
    storage_class: str = ""
    acl: str = ""
    upload_headers: tuple[tuple[str, str], ...] = ()
    warnings: tuple[str, ...] = ()


def parse(text: str) -> Attributes:
    """Parse `attributes`. A header that cannot be applied becomes a warning.

    s3-integrator 1/stable sends a JSON list, and later tracks send a comma-separated string. Each
    entry is `name=value` or `name: value`.

    Raises:
        ValueError: the text asks for an encryption that cannot be applied.
    """
    headers, warnings = _read_headers(text.strip())
    encryption = headers.pop(_ENCRYPTION, "")
    kms_key = headers.pop(_KMS_KEY, "")
    encryption = encryption or ("aws:kms" if kms_key else "")
    encryption = "AES256" if encryption.upper() == "AES256" else encryption.lower()
    problem = remote_settings.encryption_problem(encryption, kms_key)
    if not encryption and _ASKS_FOR_ENCRYPTION.search(text):
        problem = f"only {_ENCRYPTION}=VALUE and a KMS key are supported"
    if problem:
        raise ValueError(
            f"the encryption in its attributes cannot be applied, so uploads stop: {problem}"
        )
    storage_class, acl = (
        headers.pop(name) if _TOKEN.fullmatch(headers.get(name, "")) else ""
        for name in ("x-amz-storage-class", "x-amz-acl")
    )
    upload = {
        name: value
        for name, value in headers.items()
        if _UPLOAD_HEADER.fullmatch(name) and _VALUE.fullmatch(value)
    }
    # The warning lists only the names, because a value may be a secret key.
    if ignored := sorted(headers.keys() - upload.keys()):
        warnings.append(
            "These headers in the s3 relation's attributes are not supported, and are not sent: "
            f"{untrusted.printable(', '.join(ignored), 400)}."
        )
    return Attributes(
        encryption, kms_key, storage_class, acl, tuple(upload.items()), tuple(warnings)
    )


def _read_headers(text: str) -> tuple[dict[str, str], list[str]]:
    """Return the headers by lower-case name, and a warning if any entry is malformed."""
    malformed = [
        "The s3 relation's attributes have entries that are not of the form name=value. Those "
        "entries are ignored."
    ]
    if text in ("", "null", '""'):
        return {}, []
    if text.startswith("["):
        try:
            entries = [str(entry) for entry in untrusted.json_list(text, _MAX_HEADERS)]
        except InputError:
            return {}, malformed
    else:
        entries = _SEPARATOR.split(text)
    entries = [entry.strip(", \t\n") for entry in entries]
    matches = [_HEADER.fullmatch(entry) for entry in entries if entry]
    headers = {match[1].lower(): match[2].strip() for match in matches[:_MAX_HEADERS] if match}
    return headers, [] if all(matches) and len(matches) <= _MAX_HEADERS else malformed
