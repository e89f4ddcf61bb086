"""Correct the slips in an operator's rclone configuration, or reject it if they are ambiguous.

rclone ignores an option that it does not know, and takes ordinary quotes and comments as part of a
value. A slip that has one meaning is corrected. A slip in where the data goes, or in the key that
encrypts it, is rejected: rclone has acted on it, so backups may exist in the place that the file
really names. A value in backticks is never corrected or rejected.

Messages give the line's number instead of its text. Even a name may be a piece of a secret that
was wrapped onto a second line.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping, Sequence

from msgspec import structs

from backup.remote import cloud_roles, config_text, paths
from backup.remote.config_text import ConfigLine, Sections

_QUOTED = re.compile(r"""(?:"([^"]*)"|'([^']*)'|\u201c([^"]*)\u201d)[,;]?(?:\s+[#;].*)?""")
_COMMENT = re.compile(r"\s[#;].*")
_NAME = re.compile(r"[a-z0-9_.]+")
_KEYS = ("access_key_id", "secret_access_key")
_WORDS = ("type", "provider", "endpoint", "region", "env_auth", "account", "host", "url")
"""Options whose value has no spaces, so a comment that follows it can safely be removed."""
_REQUIRED = ("type", "account", "host", "url", "remote", "password")
"""Options without which their backend fails, so that a name with capitals never had an effect."""
_UNQUOTED = (*_WORDS, *_REQUIRED, *_KEYS, "session_token", "pass", "password2")
"""Options whose value never starts and ends with a quote. rclone stores passwords in base64."""
_S3_NAMES = {
    **dict.fromkeys(("access_key_id", "aws_access_key_id", "access_key"), "access_key_id"),
    **dict.fromkeys(
        ("secret_access_key", "aws_secret_access_key", "secret_key"), "secret_access_key"
    ),
    **dict.fromkeys(("session_token", "aws_session_token"), "session_token"),
    **dict.fromkeys(("region", "aws_region", "aws_default_region", "region_name"), "region"),
    "env_auth": "env_auth",
}
"""rclone's names for the S3 options of AWS's tools, s3cmd and the s3 relation."""
_CLOUDS = ("s3", "azureblob", "google cloud storage", "gcs", "b2")
"""Types of remote that send their requests to a public cloud unless they have an `endpoint`."""
_ADDRESS_OPTIONS = (
    *("endpoint", "sts_endpoint", "ibm_iam_endpoint"),
    *("download_url", "sas_url", "auth_url", "token_url"),
)
_ADDRESS_NAME = re.compile(
    r".*end_?point.*|host_base|(.*_)?(host|hostname|url|uri|server|address)"
)
_READ_OPTIONS = re.compile(r"sse_c|version")
"""Options that decide which objects can be read: those of a customer's key, and of versions."""
_ENDPOINT_VARIABLES = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_S3_ENDPOINT")
_BUCKET_HOST = re.compile(r"[^.]+\.s3[.-]([a-z0-9-]+\.)?amazonaws\.com")
_SIMILAR = 0.85  # `sts_endpoint`, a real option, is 0.8 like `endpoint`


def correct(options: Sequence[ConfigLine]) -> list[ConfigLine]:
    """Return the options without stray quotes and comments, and under rclone's names."""
    cleaned = [_correct(option, "") for option in options]
    sections = config_text.group(cleaned)
    return [_correct(option, sections[option.section].get("type", "")) for option in cleaned]


def _correct(option: ConfigLine, remote_type: str) -> ConfigLine:
    name = option.name.removeprefix("export ").strip()
    usual = name.lower().replace("-", "_")
    is_harmless = remote_type in _CLOUDS and not (
        _is_address(usual) or _READ_OPTIONS.search(usual)
    )
    if usual in _REQUIRED or is_harmless:
        name = usual
    if remote_type == "s3":
        name = _S3_NAMES.get(usual, name)
    value = option.value
    if not option.literal:
        if name in _UNQUOTED and (quoted := _QUOTED.fullmatch(value)):
            value = "".join(filter(None, quoted.groups()))
        elif name in _WORDS:
            value = _COMMENT.sub("", value).strip()
    return structs.replace(option, name=name, value=value.lower() if name == "type" else value)


def find_problems(
    options: Sequence[ConfigLine], path: str, variables: Mapping[str, str]
) -> Iterator[str]:
    """Yield why the remotes that `path` uses may not do what their author meant.

    `options` is the result of `correct`, and `variables` the secret's field `environment`.
    """
    sections = config_text.group(options)
    used = _find_used(sections, path)
    first: dict[tuple[str, str], ConfigLine] = {}
    for option in options:
        where = f"line {option.line} of rclone-config"
        values = sections[option.section]
        if option.section == config_text.NO_SECTION and "type" not in values:
            yield f"{where} belongs to no remote. Move it below the remote's [NAME]"
        if option.section not in used:
            continue
        earlier = first.setdefault((option.section, option.name), option)
        if earlier.value != option.value:
            yield f"{where} sets the same option as line {earlier.line}. Delete one of them"
        if problem := _name_problem(option, values) or _value_problem(option, sections):
            yield f"{where} {problem}"
    for name in used:
        if problem := _section_problem(sections[name], variables):
            yield f"the section [{name}] of rclone-config {problem}"


def _find_used(sections: Sections, path: str) -> list[str]:
    """Return the remote in `path`, and all remotes behind it."""
    used: list[str] = []
    pending = [path]
    while pending:
        name = paths.remote_name(pending.pop())
        if name in sections and name not in used:
            used.append(name)
            pending += paths.find_wrapped(sections[name])
    return used


def _name_problem(option: ConfigLine, values: Mapping[str, str]) -> str:
    name = option.name.lower().replace("-", "_")
    if (
        values.get("type") in _CLOUDS
        and _is_address(name)
        and option.name not in _ADDRESS_OPTIONS
        and option.value.lower() not in ("true", "false")
        and option.value != values.get("endpoint")
    ):
        return (
            "gives an address under a name that rclone ignores. Write `endpoint = ADDRESS`, or "
            "delete the line"
        )
    if not _NAME.fullmatch(option.name):
        return "has a name that rclone ignores. Names are in lower case, with _ between words"
    for missing in _KEYS:
        if values.get("type") == "s3" and missing not in values and _is_similar(name, missing):
            return f"has an unknown option. Write {missing}"
    return ""


def _value_problem(option: ConfigLine, sections: Sections) -> str:
    values = sections[option.section]
    if re.search(r"%\([^)]{1,200}\)s", option.value):
        return "has %(NAME)s, which rclone would replace. Write the value itself"
    if option.literal:
        return ""
    if option.name == "endpoint" and values.get("type") == "s3":
        host, _, below = option.value.rpartition("://")[2].partition("/")
        if below.strip("/") or _BUCKET_HOST.fullmatch(host):
            return (
                "has a bucket in the endpoint. Give only the server there, and the bucket in "
                "backup-remote. If the store's API has this path, put the value in backticks"
            )
    if option.name not in ("remote", "upstreams"):
        return ""
    for target in paths.find_wrapped(values):
        name = paths.remote_name(target)
        if _COMMENT.search(target):
            return "has a comment, which rclone takes as part of the folder. Give it its own line"
        if ":" not in target and not target.startswith("/"):
            return (
                "names no remote, so rclone would write to the unit's own disk. Write "
                "NAME:BUCKET/FOLDER with a colon, or an absolute path"
            )
        if name and name not in sections:
            return "names a remote that has no section. Write NAME:BUCKET/FOLDER, and add [NAME]"
    return ""


def _section_problem(values: Mapping[str, str], variables: Mapping[str, str]) -> str:
    if not values.get("type"):
        return "has no type. Add a line such as `type = s3`"
    if values["type"] != "s3":
        return ""
    if not values.get("endpoint"):
        if values.get("provider", "").lower() not in ("", "aws"):
            return (
                "has no endpoint, so rclone would send backups to AWS. Add `endpoint = ADDRESS`, "
                "or write `provider = AWS`"
            )
        if named := [name for name in _ENDPOINT_VARIABLES if name in variables]:
            return f"has no endpoint, and rclone ignores {named[0]}. Add `endpoint = ADDRESS`"
    missing = [name for name in _KEYS if not values.get(name)]
    if len(missing) == 1 and not cloud_roles.has_env_auth(values):
        return f"has no {missing[0]}. Give both access_key_id and secret_access_key"
    return ""


def _is_address(name: str) -> bool:
    return bool(_ADDRESS_NAME.fullmatch(name)) or _is_similar(name, "endpoint")


def _is_similar(name: str, known: str) -> bool:
    return bool(difflib.get_close_matches(name, (known,), 1, _SIMILAR))
