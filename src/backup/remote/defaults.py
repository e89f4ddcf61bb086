"""Default options that the charm adds to each remote in an rclone configuration.

The defaults are inserted into the configuration text each time rclone starts, except where the
operator has set the option. Environment variables would be simpler, but they would override the
operator's configuration.
"""

from __future__ import annotations

import re

_DEFAULTS = {
    # After an upload, rclone sends `HEAD ?versionId=`. Cloudflare R2 responds with 501, and a
    # versioned bucket with 403 unless its policy grants s3:GetObjectVersion. The charm needs no
    # such check: it compares sizes in the listing, and verifies the SHA-256 of what it reads.
    "s3": {"no_head": "true"},
    # rclone detects the server's shell and hash commands, then tries to save them to its
    # configuration. Ours is a file in memory, so each save fails after seconds of retries.
    "sftp": {"shell_type": "none", "disable_hashcheck": "true"},
}
_SECTION_HEADER = re.compile(r"^([ \t]*\[[^\n]*\n)", re.MULTILINE)


def with_defaults(config: str) -> str:
    """Return an rclone configuration with the charm's defaults added to each remote."""
    preamble, *parts = _SECTION_HEADER.split(config)
    result = [preamble]
    for header, body in zip(parts[::2], parts[1::2], strict=True):
        pairs = (line.partition("=") for line in body.split("\n"))
        options = {key.strip(): value.strip() for key, _, value in pairs}
        defaults = _DEFAULTS.get(options.get("type", ""), {})
        added = (f"{key} = {value}\n" for key, value in defaults.items() if key not in options)
        result += [header, *added, body]
    return "".join(result)
