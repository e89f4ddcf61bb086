"""Build the tarball of client credentials that an action leaves on a unit for the operator."""

from __future__ import annotations

import contextlib
import io
import os
import pathlib
import pwd
import re
import shlex
import tarfile
import time
import urllib.parse
from collections.abc import Generator, Mapping, Sequence

import errors
import records
from machine import files
from tls.ca import Pair

_HOME = pathlib.Path("/home/ubuntu")
SCRAPER_PATH = _HOME / "etcd_prometheus.tar.gz"
PATH = _HOME / "etcd_client_credentials.tar.gz"
CLASSIC_PATH = _HOME / "etcd_credentials.tar.gz"
"""Where the classic charm's `package-client-credentials` writes its tarball."""
_CLASSIC_FOLDER = "etcd_credentials"
_SUBJECT_PREFIX = re.compile(r"(?:subject\s*=\s*)?/?\s*CN\s*=\s*", re.IGNORECASE)
_EXTRA_ATTRIBUTE = re.compile(r"[,/+]\s*[A-Za-z]+\s*=")
MAX_NAME_BYTES = 64
MAX_PREFIX_BYTES = 512
_ENV = """\
# Load these settings from the directory that contains this file: . ./env
# etcdctl before 3.4 needs ETCDCTL_API=3. From 3.6 on, it warns about that variable.
unset ETCDCTL_API
case "$(etcdctl --version 2>/dev/null || true)" in *"API version: 2"*) export ETCDCTL_API=3 ;; esac
export ETCDCTL_ENDPOINTS={endpoints}
export ETCDCTL_CACERT="$PWD/ca.crt"
export ETCDCTL_CERT="$PWD/client.crt"
export ETCDCTL_KEY="$PWD/client.key"
# Connect to the members directly, even if a proxy is configured.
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

Run these commands in this directory:

    . ./env
    etcdctl endpoint health
    etcdctl put greeting hello
    etcdctl get greeting
    etcdctl del greeting

To use etcdctl without loading env, pass the settings as flags:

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

Patroni needs version 4.1.1 or later to use the password. Give an earlier version only the
certificate, and keep authentication off.
"""


class BundleError(errors.Error):
    """The client credentials cannot be issued or revoked as requested. Nothing was changed."""


class Login(records.Redacted, frozen=True):
    """The etcd user and password of a client whose certificate has no common name."""

    REDACTED = ("password",)

    user: str
    password: str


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
    if extra := _EXTRA_ATTRIBUTE.search(name):
        parameter = shlex.quote(f"common-name={name[: extra.start()].strip()}")
        raise BundleError(
            "common-name has other subject attributes besides CN, and etcd uses only the CN. "
            f"Nothing was changed. Pass {parameter}"
        )
    return name


def check_common_name(name: object) -> str:
    """Validate the parameter `common-name`, and return the name. etcd uses it as the user name.

    Raises:
        BundleError: the value is not a string, is empty or too long, or contains a slash or an
            unprintable character.
    """
    if not isinstance(name, str):
        raise BundleError(
            f"common-name must be a string, not {name!r}. To pass it as a string, use "
            "`juju run --string-args`"
        )
    name = parse_common_name(name)
    if not name:
        raise BundleError("common-name must not be empty")
    if "/" in name:
        raise BundleError("common-name must not contain a slash")
    size = len(name.encode(errors="replace"))
    if size > MAX_NAME_BYTES:
        raise BundleError(
            f"common-name must be at most {MAX_NAME_BYTES} bytes long in UTF-8, not {size}"
        )
    # This also rejects lone surrogates, which cannot be encoded in a certificate.
    if not name.isprintable():
        raise BundleError("common-name must contain only printable characters")
    return name


def check_prefix(prefix: str) -> str:
    """Validate the parameter `prefix`, and return it without surrounding spaces.

    An empty prefix stands for all keys.

    Raises:
        BundleError: the prefix is too long, has unprintable characters, or ends with `*`.
    """
    prefix = prefix.strip()
    if not prefix.isprintable() or len(prefix.encode()) > MAX_PREFIX_BYTES:
        raise BundleError(f"prefix must be at most {MAX_PREFIX_BYTES} bytes of printable text")
    if prefix.endswith("*"):
        raise BundleError(
            "prefix does not take wildcards, because it already covers every key that starts with "
            f"it. No certificate was issued. Pass {shlex.quote('prefix=' + prefix.rstrip('*'))}"
        )
    return prefix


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
    """Write the tarball so that only `owner` can read it, and return its path.

    An existing file is replaced. An `owner` of None means the current user. `ca` is the PEM that
    verifies the servers, and `endpoints` go into the file `env`. `classic` selects the classic
    charm's layout: one folder, with a `README.txt`.

    Raises:
        BundleError: the directory or the owner does not exist, or the file cannot be written.
    """
    urls = shlex.quote(",".join(endpoints))
    hosts = dict.fromkeys(urllib.parse.urlsplit(each).hostname or "" for each in endpoints)
    readme = _README.format(endpoints=urls)
    env = _ENV.format(endpoints=urls, hosts=shlex.quote(",".join(filter(None, hosts))))
    if login:
        readme += _LOGIN_README
        env += _LOGIN_ENV.format(user=shlex.quote(login.user))
    members = {
        "ca.crt": (ca, 0o644),
        "client.crt": (pair.cert, 0o644),
        "client.key": (pair.key, 0o600),
        "env": (env.encode(), 0o644),
        "README.txt" if classic else "README": (readme.encode(), 0o644),
    }
    if login:
        members["username"] = (f"{login.user}\n".encode(), 0o644)
        members["password"] = (f"{login.password}\n".encode(), 0o600)
    return write_tarball(pack(members, classic=classic), path, owner)


def write_tarball(
    content: bytes, path: pathlib.Path, owner: str | None = "ubuntu"
) -> pathlib.Path:
    """Write a file that only `owner` can read, and return its path. See `write` for the errors.

    An unprivileged user owns the directory and could place symlinks in it, so the file is always
    created, never opened. There is no temporary file, in which a power cut could leave the key.
    """
    try:
        user = pwd.getpwnam(owner) if owner else None
    except KeyError:
        raise BundleError(
            f"cannot write {path}: its owner, the user {owner}, does not exist on this machine"
        ) from None
    try:
        path.unlink(missing_ok=True)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
        with os.fdopen(os.open(path, flags, 0o600), "wb") as file:
            file.write(content)
            file.flush()
            if user:
                os.fchown(file.fileno(), user.pw_uid, user.pw_gid)
            os.fsync(file.fileno())
        files.fsync(path.parent)
    except OSError as error:
        _discard(path)
        raise BundleError(f"cannot write {path}: {error.strerror}") from error
    return path


@contextlib.contextmanager
def replacing(path: pathlib.Path) -> Generator[None]:
    """Leave a tarball at `path` only if the block writes one and succeeds.

    Otherwise the command that downloads it would fetch the previous person's key, or a certificate
    that was never recorded.
    """
    _discard(path)
    try:
        yield
    except BaseException:
        _discard(path)
        raise


def _discard(path: pathlib.Path) -> None:
    with contextlib.suppress(OSError):  # It is missing, or `write_tarball` reports the fault.
        path.unlink()
        files.fsync(path.parent)


def copy_command(unit: str, path: pathlib.Path = PATH) -> str:
    """Return the command that downloads a file from a unit.

    Juju wraps long action results, and a wrapped command would be pasted as two commands. To keep
    the command short, its path is relative to the home of `ubuntu` where possible. `path` must be
    absolute.
    """
    short_path = path.relative_to(_HOME) if path.is_relative_to(_HOME) else path
    return f"juju scp {shlex.quote(f'{unit}:{short_path}')} ."


def pack(members: Mapping[str, tuple[bytes, int]], *, classic: bool = False) -> bytes:
    """Return a tarball of the files, which are given by name with their content and mode."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as tar:
        if classic:
            folder = tarfile.TarInfo(_CLASSIC_FOLDER)
            folder.type = tarfile.DIRTYPE
            folder.mode = 0o755
            folder.mtime = int(time.time())
            tar.addfile(folder)
        for member, (content, mode) in members.items():
            info = tarfile.TarInfo(f"{_CLASSIC_FOLDER}/{member}" if classic else member)
            info.size = len(content)
            info.mode = mode
            info.mtime = int(time.time())
            tar.addfile(info, io.BytesIO(content))
    return out.getvalue()
