"""The tarballs of client credentials that actions write for an operator to fetch."""

from __future__ import annotations

import dataclasses
import io
import os
import pathlib
import pwd
import re
import secrets
import shlex
import tarfile
import time
import urllib.parse
from typing import TYPE_CHECKING

import errors
from tls.ca import Pair

if TYPE_CHECKING:
    from collections.abc import Sequence


_HOME = pathlib.Path("/home/ubuntu")
PATH = _HOME / "etcd_client_credentials.tar.gz"
CLASSIC_PATH = _HOME / "etcd_credentials.tar.gz"
"""Where the classic charm's `package-client-credentials` writes its tarball."""
_CLASSIC_FOLDER = "etcd_credentials"
_SUBJECT_PREFIX = re.compile(r"(?:subject\s*=\s*)?/?\s*CN\s*=\s*", re.IGNORECASE)
_FURTHER_ATTRIBUTE = re.compile(r"[,/+]\s*[A-Za-z]+\s*=")
MAX_NAME_BYTES = 64
MAX_PREFIX_BYTES = 512
MAX_DAYS = 3650
_ENV = """\
# Source this in the directory that it is in: . ./env
export ETCDCTL_API=3
export ETCDCTL_ENDPOINTS={endpoints}
export ETCDCTL_CACERT="$PWD/ca.crt"
export ETCDCTL_CERT="$PWD/client.crt"
export ETCDCTL_KEY="$PWD/client.key"
# The cluster is reached directly, whatever proxy there is.
NO_PROXY={hosts}"${{NO_PROXY:+,$NO_PROXY}}${{no_proxy:+,$no_proxy}}"
no_proxy=$NO_PROXY
export NO_PROXY no_proxy
"""
_README = """\
Credentials for an etcd cluster. Keep client.key secret.

- ca.crt: verifies the servers
- client.crt: the client certificate
- client.key: its private key
- env: settings for etcdctl

These lines work as they are, in this directory:

    . ./env
    etcdctl endpoint health
    etcdctl put greeting hello
    etcdctl get greeting
    etcdctl del greeting

Without the settings, in a shell that has not read env:

    etcdctl --endpoints {endpoints} --cacert ca.crt --cert client.crt --key client.key member list
"""
_LOGIN_ENV = """\
export ETCDCTL_USER={user}
export ETCDCTL_PASSWORD="$(cat "$PWD/password")"
"""
_LOGIN_README = """
The certificate has no common name, so that etcd's JSON gateway accepts it while authentication is
on. Log in with the user in the file username and the password in the file password. Keep the
password secret too.
"""


class BundleError(errors.Error):
    """The archive cannot be made as requested. Nothing was changed."""


@dataclasses.dataclass(frozen=True)
class Login:
    """The etcd user and password of a client whose certificate has no common name."""

    user: str
    password: str = dataclasses.field(repr=False)


def parse_common_name(text: str) -> str:
    """Return the name in `alice`, `CN=alice`, `/CN=alice` or OpenSSL's `subject=CN = alice`.

    Raises:
        BundleError: the text is a subject with further attributes, such as `CN=alice,O=example`.
    """
    text = text.strip()
    prefix = _SUBJECT_PREFIX.match(text)
    if prefix is None:
        return text
    name = text[prefix.end() :]
    if further := _FURTHER_ATTRIBUTE.search(name):
        alone = shlex.quote(f"common-name={name[: further.start()].strip()}")
        raise BundleError(
            "common-name has other subject attributes besides CN, and etcd uses only the CN. "
            f"Nothing was changed. Pass {alone}"
        )
    return name


def check_common_name(name: object) -> str:
    """Return the common name, and so the etcd user, that the operator's value stands for.

    Raises:
        BundleError: it is not a text, empty, too long, or has a slash or unprintable characters.
    """
    if not isinstance(name, str):
        raise BundleError(
            f"common-name must be a text, not {name!r}: `juju run --string-args` passes what you "
            "type as text"
        )
    name = parse_common_name(name)
    if not name:
        raise BundleError("common-name must not be empty")
    if "/" in name:
        raise BundleError("common-name must not contain a slash")
    size = len(name.encode(errors="replace"))
    if size > MAX_NAME_BYTES:
        raise BundleError(
            f"common-name must have at most {MAX_NAME_BYTES} characters in UTF-8, not {size}"
        )
    # Lone surrogates are not printable either.
    if not name.isprintable():
        raise BundleError("common-name must have printable characters only")
    return name


def check_prefix(prefix: str) -> str:
    """Return the key prefix that the operator's value stands for. "" means all keys.

    Raises:
        BundleError: it is too long, has unprintable characters, or looks like a pattern.
    """
    prefix = prefix.strip()
    if not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES:
        raise BundleError(f"prefix must be at most {MAX_PREFIX_BYTES} bytes of printable text")
    if prefix.endswith("*"):
        raise BundleError(
            "prefix is not a pattern: it already covers every key that starts with it. No "
            f"certificate was issued. Pass {shlex.quote('prefix=' + prefix.rstrip('*'))}"
        )
    return prefix


def check_days(days: object) -> int:
    """Return a lifetime in whole days, between 1 and `MAX_DAYS`.

    Raises:
        BundleError: it is anything else.
    """
    if isinstance(days, bool) or not isinstance(days, int) or not 1 <= days <= MAX_DAYS:
        raise BundleError(
            f"validity-days must be a whole number from 1 to {MAX_DAYS}, not {days!r}"
        )
    return days


def write(
    pair: Pair,
    ca: bytes,
    endpoints: Sequence[str],
    path: pathlib.Path = PATH,
    owner: str | None = "ubuntu",
    *,
    classic: bool = False,
    login: Login | None = None,
) -> pathlib.Path:
    """Write the archive so that only `owner` can read it, and return its path.

    An unprivileged user owns the directory and could place links in it. So the file is created
    under a random name and then renamed.

    Args:
        pair: the client's certificate and key.
        ca: the CAs that verify the servers, as PEM.
        endpoints: client URLs for the settings file.
        path: the file to create or replace.
        owner: user that gets the file, None to leave it with the caller.
        classic: use the classic charm's layout: one folder, with a `README.txt`.
        login: the user and password to include, if any.

    Raises:
        BundleError: the directory or the owner is missing, or there is no room.
    """
    content = _tar(pair, ca, endpoints, login, classic=classic)
    try:
        person = pwd.getpwnam(owner) if owner else None
    except KeyError:
        raise BundleError(f"there is no user {owner} on this machine to own {path}") from None
    temporary = f".{path.name}.{secrets.token_hex(8)}"
    try:
        directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise BundleError(f"cannot write {path}: {error.strerror}") from error
    try:
        try:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
            with os.fdopen(os.open(temporary, flags, 0o600, dir_fd=directory), "wb") as file:
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
                if person:
                    os.fchown(file.fileno(), person.pw_uid, person.pw_gid)
            os.replace(temporary, path.name, src_dir_fd=directory, dst_dir_fd=directory)
        except OSError as error:
            _unlink(temporary, directory)
            raise BundleError(f"cannot write {path}: {error.strerror}") from error
    finally:
        os.close(directory)
    return path


def copy_command(unit: str, path: pathlib.Path = PATH) -> str:
    """Return the command that downloads a file from a unit.

    The path is relative to the home of `ubuntu` where possible, to keep the command short. Juju
    wraps long results, and a wrapped command would be pasted as two.

    Args:
        unit: `etcd/0`.
        path: the file, absolute.
    """
    shown = path.relative_to(_HOME) if path.is_relative_to(_HOME) else path
    return f"juju scp {shlex.quote(f'{unit}:{shown}')} ."


def _tar(
    pair: Pair, ca: bytes, endpoints: Sequence[str], login: Login | None, *, classic: bool
) -> bytes:
    readme = _README.format(endpoints=shlex.quote(",".join(endpoints)))
    env = _env(endpoints)
    if login:
        readme += _LOGIN_README
        env += _LOGIN_ENV.format(user=shlex.quote(login.user))
    files = {
        "ca.crt": (ca, 0o644),
        "client.crt": (pair.cert, 0o644),
        "client.key": (pair.key, 0o600),
        "env": (env.encode(), 0o644),
        "README.txt" if classic else "README": (readme.encode(), 0o644),
    }
    if login:
        files["username"] = (f"{login.user}\n".encode(), 0o644)
        files["password"] = (f"{login.password}\n".encode(), 0o600)
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as tar:
        if classic:
            folder = tarfile.TarInfo(_CLASSIC_FOLDER)
            folder.type, folder.mode, folder.mtime = tarfile.DIRTYPE, 0o755, int(time.time())
            tar.addfile(folder)
        for member, (content, mode) in files.items():
            info = tarfile.TarInfo(f"{_CLASSIC_FOLDER}/{member}" if classic else member)
            info.size, info.mode, info.mtime = len(content), mode, int(time.time())
            tar.addfile(info, io.BytesIO(content))
    return out.getvalue()


def _env(endpoints: Sequence[str]) -> str:
    hosts = dict.fromkeys(urllib.parse.urlsplit(each).hostname or "" for each in endpoints)
    return _ENV.format(
        endpoints=shlex.quote(",".join(endpoints)),
        hosts=shlex.quote(",".join(filter(None, hosts))),
    )


def _unlink(name: str, directory: int) -> None:
    try:
        os.unlink(name, dir_fd=directory)
    except FileNotFoundError:
        return
