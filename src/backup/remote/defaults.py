"""Default options that the charm adds to each remote in an rclone configuration.

The defaults are inserted into the configuration text each time rclone starts, except where the
operator has set the option. Environment variables would be simpler, but they would override the
operator's configuration.
"""

from __future__ import annotations

import re

from backup.remote import cloud_roles

_DEFAULTS = {
    # After an upload, rclone sends `HEAD ?versionId=`. Cloudflare R2 responds with 501, and a
    # versioned bucket with 403 unless its policy grants s3:GetObjectVersion. The charm needs no
    # such check: it compares sizes in the listing, and verifies the SHA-256 of what it reads.
    # Before an upload, rclone tries to create the bucket, and fails if that is denied. `Remote`
    # lets it do so only once the bucket has turned out to be missing.
    "s3": {"no_head": "true", "no_check_bucket": "true"},
    # rclone detects the server's shell and hash commands, then tries to save them to its
    # configuration. Ours is a file in memory, so each save fails after seconds of retries.
    "sftp": {"shell_type": "none", "disable_hashcheck": "true"},
}
_GOOGLE = ("google cloud storage", "googlecloudstorage", "gcs")
_SECTION_HEADER = re.compile(r"^([ \t]*\[[^\n]*\n)", re.MULTILINE)


def with_defaults(config: str, variables: tuple[tuple[str, str], ...] = ()) -> str:
    """Return an rclone configuration with the charm's defaults and `cloud_roles` applied.

    `variables` is `Settings.environment`.
    """
    preamble, *parts = _SECTION_HEADER.split(config)
    result = [preamble]
    for header, body in zip(parts[::2], parts[1::2], strict=True):
        lines = body.split("\n")
        pairs = (line.partition("=") for line in lines)
        options = {key.strip(): value.strip() for key, _, value in pairs}
        changes = _find_defaults(options) | cloud_roles.translate(options, dict(variables))
        added = (f"{key} = {value}\n" for key, value in changes.items() if value)
        kept = (line for line in lines if line.partition("=")[0].strip() not in changes)
        result += [header, *added, "\n".join(kept)]
    return "".join(result)


def _find_defaults(options: dict[str, str]) -> dict[str, str]:
    """Return the defaults for the options that a remote does not set."""
    defaults = _DEFAULTS.get(options.get("type", ""), {})
    if options.get("type") in _GOOGLE and not any(map(options.get, ("object_acl", "bucket_acl"))):
        # rclone would set an ACL on each object, which a bucket with uniform access rejects.
        defaults = {"bucket_policy_only": "true"}
    return {key: value for key, value in defaults.items() if key not in options}
