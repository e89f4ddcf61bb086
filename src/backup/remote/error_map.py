"""Why a remote did not do what was asked: rclone's words, in one sentence of ours."""

from __future__ import annotations

import contextlib
import enum
import logging
import re
from typing import TYPE_CHECKING, Any, cast

import errors
from machine import untrusted
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    from collections.abc import Generator

log = logging.getLogger(__name__)


class Kind(enum.Enum):
    """What is wrong, for callers that decide by it."""

    UNREACHABLE = "unreachable"
    READ_ONLY = "read-only"
    LOCKED = "locked"
    ARCHIVED = "archived"  # in a storage class, such as Glacier, that cannot be read directly
    CLOCK = "clock"
    FULL = "full"
    CREDENTIALS = "credentials"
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
    """A remote did not do what was asked; `str()` is the sentence that an operator reads.

    Attributes:
        kind: what is wrong.
        folder_absent: rclone reported that the folder does not exist. Only then may a failed
            listing be treated as empty. `Kind.NOT_FOUND` is not enough: it is also derived from
            the text of an error, which may be about any file.
    """

    def __init__(self, kind: Kind, sentence: str, *, folder_absent: bool = False) -> None:
        super().__init__(sentence)
        self.kind = kind
        self.folder_absent = folder_absent

    @property
    def passing(self) -> bool:
        """It may be over at the next try."""
        return self.kind in _PASSING

    @property
    def stays(self) -> bool:
        """What is stored may not be deleted or written anew: it is locked, or a right lacks."""
        return self.kind in (Kind.LOCKED, Kind.READ_ONLY)


@contextlib.contextmanager
def held() -> Generator[None]:
    """Go on where the store does not let something go: it stays, which is no fault.

    Raises:
        RemoteError: something else is wrong.
    """
    try:
        yield
    except RemoteError as error:
        if not error.stays:
            raise
        log.info("it stays: %s", error)


def _http(codes: str) -> str:
    """Finds these answers of HTTP, and no number that is part of a name: `/srv/backups-503`."""
    return rf"(?<![\w./-])({codes})(?![\w/-]|\.\w)"


_PASSING = {Kind.LOST, Kind.SERVER, Kind.UNREACHABLE, Kind.TIMEOUT, Kind.OTHER}

# First match wins: specific causes stand before the general words that accompany them.
_CAUSES: tuple[tuple[Kind, str], ...] = (
    (Kind.CA, r"x509:|certificate (is|has|signed)|unknown authority|tls: .*certificate"),
    (Kind.CA, r"server gave HTTP response to HTTPS|first record does not look like a TLS"),
    (Kind.CA, r"Failed to add certificates from --ca-cert"),
    (Kind.CONFIG, r"(read|parse) private key|create file system.*\bopen .*: no such file"),
    (Kind.FULL, r"no space left|quota ?exceeded|insufficient ?storage|disk quota"),
    (
        Kind.FULL,
        r"storage ?full|over ?quota|not enough space|too big for remaining disk|XMinioStorageFull",
    ),
    (Kind.FULL, _http("507")),
    (Kind.CONFIG, r"didn't find section|couldn't find type|unknown backend|can't be blank"),
    (Kind.CONFIG, r"unable to decrypt configuration|Failed to (load|parse) config|unknown flag"),
    (
        Kind.CONFIG,
        r"InvalidBucketName|need (user|pass|bucket|url)|password not set|must be set|obscure",
    ),
    (Kind.CLOCK, r"RequestTimeTooSkewed|request time and the (server|current) time|clock skew"),
    (Kind.LOCKED, r"\bWORM\b|object ?lock|\blegal hold|retention (period|policy)|\bimmutab"),
    (Kind.LOCKED, r"BlobImmutable"),
    (Kind.CREDENTIALS, r"InvalidAccessKeyId|SignatureDoesNotMatch|InvalidToken|ExpiredToken"),
    (Kind.CREDENTIALS, r"NoCredentialProviders|no valid credential|unable to authenticate"),
    (Kind.CREDENTIALS, r"Unauthorized|invalid_grant|Login incorrect|bad credentials"),
    (Kind.CREDENTIALS, _http("401")),
    (Kind.READ_ONLY, r"read-only|permission denied|MethodNotAllowed|AccessDenied|Forbidden"),
    (Kind.READ_ONLY, _http("403|405")),
    (Kind.CORRUPT, r"corrupted on transfer|failed to authenticate decrypted|bad magic|BadDigest"),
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

_NUMBERS = re.compile(r"status code: \d+, request id: ")
"""Begins the line below the cause in which older clients of S3 give a request's numbers."""

_PHRASES = {
    Kind.UNREACHABLE: "cannot be reached: ",
    Kind.READ_ONLY: "does not permit this: ",
    Kind.LOCKED: "keeps it locked: ",
    Kind.ARCHIVED: "has the object in an archive storage class, which cannot be read directly: ",
    Kind.CLOCK: "finds that the clock of this unit is wrong (set it): ",
    Kind.FULL: "is full: ",
    Kind.CREDENTIALS: "refuses the credentials: ",
    Kind.CA: "cannot be trusted, its certificate does not fit the authorities given: ",
    Kind.NOT_FOUND: "does not have it: ",
    Kind.LOST: "broke the connection off: ",
    Kind.SERVER: "fails on its own side: ",
    Kind.CONFIG: "is not configured rightly: ",
    Kind.TIMEOUT: "is too slow: ",
    Kind.CORRUPT: "answers with damaged data: ",
    Kind.TOOL: "cannot be used: ",
    Kind.OTHER: "failed: ",
}


def refusal(words: str, code: int, said: str, config: str, *, listed: bool = False) -> RemoteError:
    """The error for what rclone said as it failed.

    Args:
        words: where the remote is, safe to show.
        code: rclone's exit code.
        said: what it wrote on standard error.
        config: its configuration, of which no secret is shown.
        listed: rclone printed entries before it failed, so the folder exists.
    """
    kind, reason = classify(code, said, words)
    absent = kind is Kind.NOT_FOUND and code == _FOLDER_NOT_FOUND and not listed
    message = f"{words} {_PHRASES[kind]}{_scrub(reason, config)}"
    return RemoteError(kind, message, folder_absent=absent)


def classify(code: int, said: str, place: str = "") -> tuple[Kind, str]:
    """What rclone's exit code and words mean, and the words cut down to the reason.

    Args:
        code: rclone's exit code (3 and 4: folder, file not found).
        said: what it wrote on standard error, JSON lines or plain ones.
        place: the remote's path: a folder may be called `worm` or `read-only`.
    """
    messages: list[str] = []
    for line in said.splitlines():
        _, words = heard(line)
        if words and not _CONFIG_NOT_SAVED.search(words):
            messages.append(words)
    # Callers may skip archived objects, so any other cause in the same run takes precedence.
    archived = [words for words in messages if _ARCHIVED.search(words)]
    messages = [words for words in messages if not _ARCHIVED.search(words)]
    text = "\n".join(messages).replace(place, "")
    causes = [words for words in messages if not _NUMBERS.match(words)] or messages
    reason = _reason(causes[-1] if causes else f"rclone ended with code {code}")
    for kind, pattern in _CAUSES:
        if re.search(pattern, text, re.IGNORECASE):
            return kind, reason
    if archived:
        return Kind.ARCHIVED, _reason(archived[-1])
    if code in (3, 4):
        return Kind.NOT_FOUND, reason
    return (Kind.LOST if code == 5 else Kind.OTHER), reason


def _reason(message: str) -> str:
    """The end of rclone's chain of wrapped errors, which is where the cause stands."""
    message = re.sub(r"\s+", " ", message).strip()
    message = re.sub(r"^\d{4}/\d\d/\d\d \d\d:\d\d:\d\d (\w+ +: )?", "", message)
    message = re.sub(r"^Failed to \S+( with \d+ errors)?: (last error was: )?", "", message)
    message = re.sub(
        r"https response error StatusCode: \d+, RequestID: \S*, HostID: \S*,", "", message
    )
    message = re.sub(r"\s+(status code: \d+, )?request id: .*$", "", message)
    message = untrusted.printable(message, len(message))
    return message if len(message) <= 240 else "... " + message[-236:]


def heard(line: str) -> tuple[int | None, str]:
    """One line of rclone's standard error: bytes moved when it says so, and its message."""
    if not line.startswith("{"):
        return None, line.strip()
    try:
        raw = untrusted.json_object(line)
    except OutsideError:
        return None, line.strip()
    stats = raw.get("stats")
    if isinstance(stats, dict):
        moved = cast("dict[str, Any]", stats).get("bytes")
        return moved if isinstance(moved, int) else 0, ""
    if raw.get("level") in ("info", "debug"):
        return None, ""
    return None, str(raw.get("msg", "")).strip()


def _scrub(text: str, config: str) -> str:
    """`text` without any value of an option that sounds secret."""
    for line in config.splitlines():
        key, _, value = line.partition("=")
        if re.search(r"key|pass|secret|token|credential|account", key, re.IGNORECASE):
            value = value.strip()
            if len(value) >= 6:
                text = text.replace(value, "***")
    return text
