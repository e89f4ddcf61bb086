"""Read and normalise rclone paths, and explain what to write instead of a URL."""

from __future__ import annotations

import re
from collections.abc import Mapping

BUCKET_TYPES = ("s3", "google cloud storage", "azureblob", "b2", "swift", "oracleobjectstorage")
"""Types of rclone remote whose paths begin with a bucket."""
_SCHEME_TYPES = {
    **dict.fromkeys(("s3", "s3a"), "s3"),
    **dict.fromkeys(("gs", "gcs"), "google cloud storage"),
    **dict.fromkeys(("az", "azure", "azblob"), "azureblob"),
    "b2": "b2",
    "swift": "swift",
}
"""URL schemes that are followed by a bucket, and the type of remote that each stands for."""
_WRAPPERS = ("alias", "cache", "chunker", "compress", "crypt", "hasher")
_URL = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://(.*)")


def remote_name(path: str) -> str:
    """Return the section that a path uses, or "" for a local folder or an inline backend."""
    return "" if path.startswith("/") else re.split("[,:]", path, maxsplit=1)[0]


def find_wrapped(options: Mapping[str, str]) -> list[str]:
    """Return the paths in which a remote such as `crypt` or `union` stores its objects."""
    if options.get("type") in _WRAPPERS:
        return [options["remote"]] if options.get("remote") else []
    # An upstream may be in quotes, and may have a prefix `name=` and a suffix `:mode`.
    upstreams = re.findall(r'"([^"]*)"|(\S+)', options.get("upstreams", ""))
    return [re.sub(r"^[^/:=]*=|:(ro|nc|writeback)$", "", "".join(each)) for each in upstreams]


def normalise(path: str, remote_type: str) -> str:
    """Convert the value of `backup-remote` to the normalised path that is passed to rclone.

    Repeated slashes are collapsed. rclone 1.60 collapses them when it writes an object, but later
    versions keep them in the object's key. With the collapsed path, all versions find the same
    backups.

    `NAME:s3://bucket/path` becomes `NAME:bucket/path`, but only for a remote with buckets. On any
    other remote, `s3:` is a valid name for a folder, which may already hold backups.

    Args:
        path: `NAME:folder`, or an absolute path.
        remote_type: the type of the remote NAME, "" if it is not known.
    """
    if path.startswith("/"):
        return re.sub("//+", "/", path)
    if not remote_type:
        return path
    name, colon, folder = path.partition(":")
    if remote_type in BUCKET_TYPES:
        url = _URL.fullmatch(folder)
        if url and url[1].lower() in _SCHEME_TYPES:
            folder = url[2]
        folder = folder.lstrip("/")
    return name + colon + re.sub("//+", "/", folder)


def url_problem(path: str, remotes: Mapping[str, str]) -> str:
    """Return what to type instead of a URL, or "" if `path` is not a URL.

    `s3://bucket` is a valid rclone path if a remote is named `s3`, so it is not treated as a URL.
    `path` comes from `normalise`. `remotes` has the type of each remote in rclone-config.
    """
    name, _, folder = path.partition(":")
    if remotes.get(name) in BUCKET_TYPES and re.match("https?:/", folder, re.IGNORECASE):
        return (
            f"backup-remote contains a URL. Write {name}:BUCKET/FOLDER, and set the URL as "
            f"`endpoint` in the section [{name}] of rclone-config"
        )
    url = _URL.fullmatch(path)
    if not url or name in remotes:
        return ""
    scheme = url[1].lower()
    rest = url[2]
    if scheme == "file":
        return f"backup-remote cannot be a URL. For a local folder, write /{rest.lstrip('/')}"
    wanted_type = _SCHEME_TYPES.get(scheme)
    # Do not quote the URL in the message if it may contain a password or a signature.
    if wanted_type is None or re.search("[@?]", rest):
        return (
            "backup-remote cannot be a URL. Write NAME:FOLDER, and put the server and its "
            "credentials in a section [NAME] of rclone-config"
        )
    if fitting := [each for each, kind in remotes.items() if kind == wanted_type]:
        name = fitting[0]
        return f"backup-remote cannot be a URL. Write {name}:{rest} to use the remote [{name}]"
    return (
        f"backup-remote cannot be a URL. Write NAME:{rest}, and add a section [NAME] with "
        f"`type = {wanted_type}` to rclone-config"
    )
