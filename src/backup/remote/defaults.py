"""Default options that the charm adds to each remote in an rclone configuration.

The defaults are added to the configuration each time rclone starts, except where the
operator has set the option. Environment variables would be simpler, but they would override the
operator's configuration.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from backup.remote import cloud_roles

if TYPE_CHECKING:
    from collections.abc import Mapping

    from backup.remote.config_text import Sections

_DEFAULTS = {
    # After an upload, rclone sends `HEAD ?versionId=`. Cloudflare R2 responds with 501, and a
    # versioned bucket with 403 unless its policy grants s3:GetObjectVersion. The charm needs no
    # such check: it compares sizes in the listing, and verifies the SHA-256 of what it reads.
    # Before an upload, rclone tries to create the bucket, and fails if that is denied. `Remote`
    # lets it do so only once the bucket has turned out to be missing.
    # To store the MD5 of a large file, rclone would read and encrypt it twice.
    "s3": {"no_head": "true", "no_check_bucket": "true", "disable_checksum": "true"},
    # rclone detects the server's shell and hash commands, then tries to save them to its
    # configuration. Ours is a file in memory, so each save fails after seconds of retries.
    "sftp": {"shell_type": "none", "disable_hashcheck": "true"},
}
_GOOGLE = ("google cloud storage", "googlecloudstorage", "gcs")


def with_defaults(sections: Sections, variables: tuple[tuple[str, str], ...] = ()) -> Sections:
    """Return an rclone configuration with the charm's defaults and `cloud_roles` applied.

    `variables` is `RemoteSettings.environment`.
    """
    return {name: _complete(options, dict(variables)) for name, options in sections.items()}


def _complete(options: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    defaults = _DEFAULTS.get(options.get("type", ""), {})
    if options.get("type") in _GOOGLE and not any(map(options.get, ("object_acl", "bucket_acl"))):
        # rclone would set an ACL on each object, which a bucket with uniform access rejects.
        defaults = {"bucket_policy_only": "true"}
    changes = cloud_roles.translate(options, variables)
    merged = {**defaults, **options, **changes}
    return {name: value for name, value in merged.items() if changes.get(name) != ""}
