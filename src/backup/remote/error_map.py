"""Classify rclone's failures, and turn them into messages for the operator."""

from __future__ import annotations

import contextlib
import enum
import logging
import re
from collections.abc import Generator, Sequence
from typing import Any, cast

import errors
from backup.remote import credentials
from machine import untrusted
from machine.untrusted import InputError

log = logging.getLogger(__name__)


class Kind(enum.Enum):
    """The cause of a `RemoteError`."""

    UNREACHABLE = "unreachable"
    READ_ONLY = "read-only"
    LOCKED = "locked"
    ARCHIVED = "archived"  # in a storage class, such as Glacier, that cannot be read directly
    CLOCK = "clock"
    FULL = "full"
    CREDENTIALS = "credentials"
    PASSPHRASE = "passphrase"  # noqa: S105  wrong or missing; never a sign of damage
    CA = "ca"
    NOT_FOUND = "not-found"
    LOST = "lost"
    SERVER = "server"
    CONFIG = "config"
    TIMEOUT = "timeout"
    CORRUPT = "corrupt"
    TOOL = "tool"
    OTHER = "other"


class RemoteError(errors.Error):
    """An operation on a remote failed. `str()` gives the message for the operator.

    Attributes:
        folder_absent: rclone reported that the folder does not exist. Only then may a failed
            listing be treated as empty. `Kind.NOT_FOUND` is not enough: it is also derived from
            the text of an error, which may be about any file.
    """

    def __init__(self, kind: Kind, message: str, *, folder_absent: bool = False) -> None:
        super().__init__(message)
        self.kind = kind
        self.folder_absent = folder_absent

    @property
    def transient(self) -> bool:
        """Whether a retry may succeed."""
        return self.kind in _TRANSIENT

    @property
    def protected(self) -> bool:
        """Whether the store refuses to delete or overwrite, because of a lock or a permission."""
        return self.kind in (Kind.LOCKED, Kind.READ_ONLY)


@contextlib.contextmanager
def ignore_protected() -> Generator[None]:
    """Suppress the error of a store that refuses to delete or overwrite an object."""
    try:
        yield
    except RemoteError as error:
        if not error.protected:
            raise
        log.info(
            "The remote refused to delete or overwrite an object, so the object stays: %s", error
        )


def _http(codes: str) -> str:
    """Return a regular expression that matches these HTTP status codes in an error message.

    It does not match a number that is part of a name or path, such as `/srv/backups-503`.
    """
    return rf"(?<![\w./-])({codes})(?![\w/-]|\.\w)"


_TRANSIENT = {Kind.LOST, Kind.SERVER, Kind.UNREACHABLE, Kind.TIMEOUT, Kind.OTHER}

# The first match wins, so specific causes come before the general errors that accompany them.
_CAUSES: tuple[tuple[Kind, str], ...] = (
    (Kind.CA, r"x509:|certificate (is|has|signed)|unknown authority|tls: .*certificate"),
    (Kind.CA, r"server gave HTTP response to HTTPS|first record does not look like a TLS"),
    (Kind.CA, r"Failed to add certificates from --ca-cert"),
    (Kind.CONFIG, r"(read|parse) private key|create file system.*\bopen .*: no such file"),
    (Kind.FULL, r"no space left|quota ?exceeded|insufficient ?storage|disk quota"),
    (Kind.FULL, r"storage ?full|over ?quota|not enough space|too big for remaining disk"),
    (Kind.FULL, _http("507")),
    (Kind.CONFIG, r"didn't find section|couldn't find type|unknown backend|can't be blank"),
    (Kind.CONFIG, r"unable to decrypt configuration|Failed to (load|parse) config|unknown flag"),
    (Kind.CONFIG, r"InvalidBucketName|need (user|pass|bucket|url)|password not set"),
    (Kind.CONFIG, r"must be set|obscure|failed fetching WebIdentity token"),
    (Kind.CLOCK, r"RequestTimeTooSkewed|request time and the (server|current) time|clock skew"),
    (Kind.LOCKED, r"\bWORM\b|object ?lock|\blegal hold|retention (period|policy)|\bimmutab"),
    (Kind.LOCKED, r"BlobImmutable"),
    (Kind.CREDENTIALS, r"InvalidAccessKeyId|SignatureDoesNotMatch|InvalidToken|ExpiredToken"),
    (Kind.CREDENTIALS, r"NoCredentialProviders|no valid credential|unable to authenticate"),
    (Kind.CREDENTIALS, r"Unauthorized|invalid_grant|Login incorrect|bad credentials"),
    (Kind.CREDENTIALS, r"InvalidIdentityToken|IDPRejectedClaim|AuthenticationFailed"),
    (Kind.CREDENTIALS, _http("401")),
    (Kind.READ_ONLY, r"read-only|permission denied|MethodNotAllowed|AccessDenied|Forbidden"),
    (Kind.READ_ONLY, _http("403|405")),
    (Kind.CORRUPT, r"corrupted on transfer|failed to authenticate decrypted|bad magic|BadDigest"),
    (Kind.CORRUPT, r"too short to be encrypted|truncated block header"),
    (Kind.UNREACHABLE, r"connection refused|no such host|no route to host|network is unreach"),
    (Kind.UNREACHABLE, r"dial tcp|server misbehaving|lookup .* on |couldn't connect"),
    (Kind.LOST, r"connection reset|unexpected EOF|\bEOF\b|broken pipe|use of closed network"),
    (Kind.LOST, r"i/o timeout|timeout awaiting|deadline exceeded|connection (was )?closed"),
    (Kind.LOST, r"Incomplete ?Body|RequestTimeout"),
    (Kind.SERVER, r"SlowDown|ServiceUnavailable|InternalError"),
    (Kind.SERVER, _http("50[0234]")),
    (Kind.NOT_FOUND, r"NoSuchBucket|NoSuchKey|not found|doesn't exist|no such file"),
    (Kind.NOT_FOUND, _http("404")),
)

_FOLDER_NOT_FOUND = 3  # rclone's exit code
_ARCHIVED = re.compile(r"InvalidObjectState|Object in GLACIER|BlobArchived|blob in archive tier")
_CONFIG_NOT_SAVED = re.compile(r"Failed to save config")
"""rclone logs this whenever it tries to update its configuration, and then continues."""

_REQUEST_IDS = re.compile(r"status code: \d+, request id:")
"""Matches the line that older S3 clients print below the cause of an error."""

_NO_CREDENTIALS = {
    "NoCredentialProviders": "it has no access key, and the machine's metadata service gave no "
    "role. Attach an instance profile to every machine, or add an access key",
    "no authentication method configured": "this rclone cannot log in to Azure with these "
    "options. In rclone-config, set key, sas_url, service_principal_file or use_msi",
    "could not find default credentials": "the machine has no Google service account. Attach one "
    "to every machine, or set service_account_credentials in rclone-config",
}
"""What to say instead of rclone's text, which does not name the cause or the remedy."""

_PHRASES = {
    Kind.UNREACHABLE: "cannot be reached: ",
    Kind.READ_ONLY: "denied permission: ",
    Kind.LOCKED: "has locked the object: ",
    Kind.ARCHIVED: "has the object in an archive storage class, which cannot be read directly: ",
    Kind.CLOCK: "reports that this unit's clock is wrong: ",
    Kind.FULL: "is full: ",
    Kind.CREDENTIALS: "refuses the credentials: ",
    Kind.CA: "failed TLS certificate verification: ",
    Kind.NOT_FOUND: "has no such bucket, folder or object: ",
    Kind.LOST: "dropped the connection: ",
    Kind.SERVER: "returned a server error: ",
    Kind.CONFIG: "is misconfigured: ",
    Kind.CORRUPT: "returned damaged data: ",
    Kind.OTHER: "failed: ",
}


def to_error(
    location: str, code: int, stderr: str, secrets: Sequence[str], *, listed: bool = False
) -> RemoteError:
    """Return the error for a failed run of rclone.

    `location` must contain no secret. `secrets` are removed from the message. `listed`
    means that rclone printed entries before it failed, so the folder exists.
    """
    for sign, why in _NO_CREDENTIALS.items():
        if sign in stderr:
            return RemoteError(Kind.CREDENTIALS, f"{location} has no credentials: {why}")
    if "in --s3-version-at mode" in stderr:
        why = "rclone-config sets version_at. Remove that line once you have restored"
        return RemoteError(Kind.READ_ONLY, f"{location} is read-only, because {why}")
    kind, reason = classify(code, stderr, location, secrets)
    absent = kind is Kind.NOT_FOUND and code == _FOLDER_NOT_FOUND and not listed
    message = f"{location} {_PHRASES[kind]}{reason}"
    return RemoteError(kind, message, folder_absent=absent)


def classify(
    code: int, stderr: str, location: str = "", secrets: Sequence[str] = ()
) -> tuple[Kind, str]:
    """Return the kind of an rclone failure, and the part of its log that gives the reason.

    Args:
        code: rclone's exit code. 3 means "folder not found", and 4 "file not found".
        stderr: rclone's standard error, as JSON lines or plain text.
        location: the remote's path. It is ignored in the log, because a folder may have a name
            such as `worm` or `read-only`.
        secrets: texts to remove from the reason.
    """
    messages: list[str] = []
    for line in stderr.splitlines():
        _, entry = parse_log_line(line)
        if entry and not _CONFIG_NOT_SAVED.search(entry):
            messages.append(entry)
    # Errors about objects in an archive storage class, such as Glacier, are reported only if the
    # log shows no other cause. Callers may skip such objects, which would hide the other error.
    archived = [entry for entry in messages if _ARCHIVED.search(entry)]
    messages = [entry for entry in messages if not _ARCHIVED.search(entry)]
    text = "\n".join(messages).replace(location, "")
    causes = [entry for entry in messages if not _REQUEST_IDS.match(entry)] or messages
    reason = _reason(causes[-1] if causes else f"rclone exited with code {code}", secrets)
    for kind, pattern in _CAUSES:
        if re.search(pattern, text, re.IGNORECASE):
            return kind, reason
    if archived:
        return Kind.ARCHIVED, _reason(archived[-1], secrets)
    if code in (3, 4):
        return Kind.NOT_FOUND, reason
    return (Kind.LOST if code == 5 else Kind.OTHER), reason


def _reason(message: str, secrets: Sequence[str]) -> str:
    """Shorten an rclone error. Keep its end, because the cause is last in a chain of errors."""
    message = credentials.remove(message, secrets)  # first, or a secret could be cut in two
    message = re.sub(r"\s+", " ", message).strip()
    message = re.sub(r"^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d (\w+ +: )?", "", message)
    message = re.sub(r"^Failed to \S+( with \d+ errors)?: (last error was: )?", "", message)
    message = re.sub(
        r"https response error StatusCode: \d+, RequestID: \S*, HostID: \S*,", "", message
    )
    message = re.sub(r"\s+(status code: \d+, )?request id: .*$", "", message)
    message = untrusted.printable(message, len(message))
    return message if len(message) <= 240 else "... " + message[-236:]


def parse_log_line(line: str) -> tuple[int | None, str]:
    """Return a log line's byte count (None unless it has statistics) and its message."""
    if not line.startswith("{"):
        return None, line.strip()
    try:
        raw = untrusted.json_object(line)
    except InputError:
        return None, line.strip()
    stats = raw.get("stats")
    if isinstance(stats, dict):
        moved = cast("dict[str, Any]", stats).get("bytes")
        return moved if isinstance(moved, int) else 0, ""
    if raw.get("level") in ("info", "debug"):
        return None, ""
    return None, str(raw.get("msg", "")).strip()
