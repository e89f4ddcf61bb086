"""The text of an export, as people keep it: in a file, a mail, a wiki or a password manager.

    -----BEGIN ETCD EXPORT-----
    Cluster: etcd in the model prod
    Fingerprint: 1a2b-3c4d-5e6f

    D6FQQAAAAAAAEA...
    -----END ETCD EXPORT-----

The *head* is only for people, and is never parsed. The *body* is the content, compressed with gzip
and encoded as Base32 without padding. Unlike Base64, that has only capital letters and digits, to
which no markup gives a meaning.

So a reader can drop all that was added on the way, such as indentation, line breaks and `> `.
gzip's header shows where the body starts, its stream says where it ends, and its checksum shows
whether anything was lost.

Up to release 2.1, an export was one long word: `etcd-export-1:` or `etcd-export-2:`, and then the
content, compressed with zlib and encoded as URL-safe Base64. It is read in the same way.
"""

from __future__ import annotations

import base64
import bisect
import gzip
import html
import itertools
import quopri
import re
import textwrap
import zlib
from collections.abc import Iterable

_BEGIN, _END = "-----BEGIN ETCD EXPORT-----", "-----END ETCD EXPORT-----"
_WIDTH = 64  # characters in a line, as in PEM
_GROUP_BYTES, _GROUP_CHARACTERS = 5, 8  # Base32 needs no padding for whole groups.
_MAX_BYTES = 16 << 20
_ZLIB_OR_GZIP = 32 + zlib.MAX_WBITS

_ADDITIONS = re.compile(
    r"\\[nrt]|\\u[0-9a-fA-F]{4}"  # the escapes of JSON and YAML
    r"|</?[A-Za-z][^<>\n]*>"  # HTML tags
    r"|\x1b\[[0-9;]*[A-Za-z]"  # a terminal's colours
    r"|\^M"  # a carriage return, as a pager shows it
    r"|(?m:^ +[0-9]{1,4}[ \t]+(?=\S))"  # a pager's line numbers
)
"""Matches what programs add to a text, where that includes letters or digits."""
_FILLER = re.compile(r"[^A-Za-z0-9_-]+")
"""Matches the characters that no body has."""

# These patterns apply to the text without its filler.
_START = re.compile(r"(?=D6FQQAAA)|(?P<old>etcd-export-[12])(?=eJ)")
"""Matches just before a body. The letters are the header of gzip, and that of zlib."""
_BODY = re.compile(r"[A-Z2-7]*")
_HEAD = re.compile(r"BEGINETCDEXPORT-*Cluster")
_LAST_LINE = re.compile(r"-*ENDETCDEXPORT")

_OTHER_TEXTS = {
    r"\A\W*\Z": "it is empty",
    r"\A\S+\.txt\s*\Z": "it has the name of a file, not its content",
    r"\A(PK\x03\x04|%PDF)": "it is a document or an archive, not plain text",
    r"secret-id\W": "it has the result of export-credentials, not the secret that this names",
    r"(?i)(BEGIN|END) ETCD EXPORT|etcd-export-[12]:": "the start of its export is damaged",
    r"(?i)Content-Transfer-Encoding: base64": "it is the encoded source of a mail, not its text",
    r'(?m)^ +error: |"error":': "it has an error of juju show-secret, and no export",
    r'(?m)^ +revision: |"revision":': "it has the output of juju show-secret without --reveal",
}
"""What people save by mistake, and how to say so. The first match wins."""


class ExportTextError(ValueError):
    """A text has no usable export. The message gives the cause, and quotes nothing of the text."""


def write(content: bytes, head: Iterable[tuple[str, str]] = ()) -> str:
    """Return the text of an export. `head` has the label and the value of each of its lines."""
    packed = gzip.compress(content, mtime=0)
    body = base64.b32encode(packed + bytes(-len(packed) % _GROUP_BYTES)).decode()
    # Juju prints a text line by line only if it is printable, and no line ends with a space.
    fields = (re.sub(r"[^ -~]", "?", f"{label}: {value}") for label, value in head)
    lines = (line for each in fields for line in textwrap.wrap(each, _WIDTH))
    return "\n".join((_BEGIN, *lines, "", *textwrap.wrap(body, _WIDTH), _END, ""))


def read(text: str) -> bytes:
    """Return the content of the export in a text. The text may have it several times.

    Raises:
        ExportTextError: the text has no export, a damaged one, or different ones.
    """
    # Juju passes a file in UTF-16 on as if it were UTF-8, with a zero beside each character.
    text = re.sub(r"\r\n?", "\n", text.replace("\0", ""))
    copied = _CopiedText(text)
    starts = list(_START.finditer(copied.letters))
    if not starts:
        causes = (cause for sign, cause in _OTHER_TEXTS.items() if re.search(sign, text))
        raise ExportTextError(next(causes, "it holds no export"))
    ends = [*(each.start() for each in starts[1:]), len(copied.letters)]
    contents = map(copied.unpack, starts, ends)
    first = next(contents)
    # The export whose start is damaged may be the newer one.
    lacks_body = len(_HEAD.findall(copied.letters)) > sum(not each["old"] for each in starts)
    if lacks_body or any(each != first for each in contents):
        raise ExportTextError("it holds several different exports. Keep only the newest")
    return first


class _CopiedText:
    """A text without what was added to it when it was mailed, displayed or copied.

    Attributes:
        letters: the remaining characters of all its lines.
    """

    def __init__(self, text: str) -> None:
        # No body has `=` or `&` inside, so neither decoding changes a text that does not need it.
        decoded = quopri.decodestring(text.encode(errors="replace")).decode(errors="replace")
        lines = _ADDITIONS.sub("", decoded).split("\n")
        kept = [_FILLER.sub("", html.unescape(line)) for line in lines]
        self.letters = "".join(kept)
        self._line_ends = list(itertools.accumulate(map(len, kept)))

    def unpack(self, start: re.Match[str], end: int) -> bytes:
        """Return the content of the body that follows `start`, and ends at `end` or earlier."""
        if start["old"]:
            body = self.letters[start.end() : end]
            packed = base64.urlsafe_b64decode(_fill_group(body))
        else:
            body = "".join(_BODY.findall(self.letters, start.end(), end)[:1])
            packed = base64.b32decode(_fill_group(body))
        unpacker = zlib.decompressobj(_ZLIB_OR_GZIP)
        try:
            content = unpacker.decompress(packed, _MAX_BYTES)
        except zlib.error:
            content = b""
        if content and unpacker.eof:
            return content
        raise ExportTextError(self._describe_damage(start, start.end() + len(body), end))

    def _describe_damage(self, start: re.Match[str], stop: int, end: int) -> str:
        """Return why a body cannot be unpacked. Its valid characters reach up to `stop`."""
        if start["old"]:
            return "its export is cut off, or has lost characters such as _ and -"
        last_line = _LAST_LINE.search(self.letters, start.end(), end)
        if last_line is None:
            return "its export is cut off before the line END ETCD EXPORT"
        if stop < last_line.start():
            line = bisect.bisect_right(self._line_ends, stop) + 1
            return f"line {line} has characters that do not belong to the export"
        return "a line or a character of its export is missing or changed"


def _fill_group(body: str) -> str:
    """Return Base32 or Base64 with zero bits added, so that it needs no padding."""
    return body + "A" * (-len(body) % _GROUP_CHARACTERS)
