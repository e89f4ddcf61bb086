"""Store certificates on disk, and replace each certificate together with its key.

etcd reads the certificate and the key separately on every handshake (`baseConfig` in
client/pkg/transport). To keep the two files matched, each version has its own directory.
Publishing a version replaces a symlink to that directory.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
import pathlib
import pwd
import re
import shutil
import stat

from machine import codec, files, state_file, untrusted
from machine.state_file import StateFile
from tls import certificate

ROOT = pathlib.Path("/etc/etcd/tls")
FACTS_FILE = StateFile(
    state_file.CONFIG_DIR / "tls/{name}/facts.json",
    state_file.json_text(untrusted.json_object, lambda facts: json.dumps(facts, sort_keys=True)),
    default=None,
    mode=0o600,
)
ADMINISTRATORS = ("client", "founder")
"""The names of the certificates that give administrator access to etcd."""
_NAME = re.compile(r"[a-z]+")


class Store:
    """The certificates in one directory.

    All files belong to the calling user, normally root. Another user who could change the files
    could use a symlink to make root read or write elsewhere.

    Args:
        root: the directory with the symlink `<name>` and the directories `<name>-<n>`.
        owner: the user whose group may read the files, except for the certificates in
            `ADMINISTRATORS`. With None, no group may read them.
    """

    def __init__(self, root: pathlib.Path = ROOT, owner: str | None = "etcd"):
        self._root = root
        self._owner = owner

    def path(self, name: str) -> pathlib.Path:
        """Return the directory of the certificate `name`: `cert.pem`, `key.pem` and `ca.pem`."""
        if not _NAME.fullmatch(name):
            raise ValueError(f"a certificate name must be lower-case letters, not {name!r}")
        return self._root / name

    def read(self, name: str) -> tuple[bytes, bytes, bytes] | None:
        """Return the published certificate, key and CA bundle, or None if there are none."""
        try:
            # Resolve the symlink once, so that all three files are from the same version.
            at = self.path(name).resolve(strict=True)
            return (_read(at / "cert.pem"), _read(at / "key.pem"), _read(at / "ca.pem"))
        except FileNotFoundError:
            return None
        except OSError as error:
            # Under an earlier charm revision, etcd's user could replace a file with a symlink.
            if error.errno == errno.ELOOP:
                return None
            raise

    def has_pair(self, name: str, cert: bytes, key: bytes) -> bool:
        """Return whether exactly this certificate and key are published."""
        published = self.read(name)
        return published is not None and published[:2] == (cert, key)

    def load(self, name: str) -> certificate.Facts | None:
        """Return the published certificate's properties, or None if it is missing or unusable.

        `publish` caches the properties in `facts.json`. The cache is used while its digest matches
        the PEM files.
        """
        published = self.read(name)
        if published is None:
            return None
        if cached := self._cached_facts(name, published):
            return cached
        try:
            return certificate.parse(published[0], published[2])
        except certificate.CertificateError:
            return None

    def _cached_facts(
        self, name: str, published: tuple[bytes, bytes, bytes]
    ) -> certificate.Facts | None:
        """Return a certificate's properties from `facts.json`; None if it is missing or stale."""
        try:
            raw = FACTS_FILE.inside(self.path(name)).load()
            if raw.get("digest") == _digest(*published):
                return _FACTS.read(raw)
        except (FileNotFoundError, ValueError):
            pass
        return None

    def publish(self, name: str, cert: bytes, key: bytes, ca: bytes) -> bool:
        """Make a certificate, its key and its CA bundle the current version of `name` on disk.

        Return whether anything changed.

        Raises:
            CertificateError: `cert` is not a certificate, or does not chain to `ca`.
        """
        path = self.path(name)
        given = (cert, key, ca)
        if self.read(name) == given and self._is_secure(name) and self._cached_facts(name, given):
            return False
        facts = certificate.parse(cert, ca)
        self._root.mkdir(mode=0o755, parents=True, exist_ok=True)
        number = max((n for n, _ in self._versions(name)), default=0) + 1
        target = self._root / f"{name}-{number}"
        target.mkdir(mode=0o700)
        record = {**_FACTS.to_object(facts), "digest": _digest(cert, key, ca)}
        files.write(target / "cert.pem", cert, 0o600)
        files.write(target / "ca.pem", ca, 0o600)
        files.write(target / "key.pem", key, 0o600)
        FACTS_FILE.inside(target).write(record)
        if (readers := self._readers(name)) is not None:
            self._grant_read(target, readers)
        files.fsync(target)
        previous = os.readlink(path) if path.is_symlink() else ""
        files.replace_symlink(path, pathlib.Path(target.name))
        self._prune(name, keep={target.name, previous})
        return True

    def _versions(self, name: str) -> list[tuple[int, pathlib.Path]]:
        numbered = ((path.name.partition("-")[2], path) for path in self._root.glob(f"{name}-*"))
        return [(int(number), path) for number, path in numbered if number.isdecimal()]

    def _prune(self, name: str, keep: set[str]) -> None:
        for _, path in self._versions(name):
            if path.name not in keep:
                shutil.rmtree(path)

    def _readers(self, name: str) -> int | None:
        """Return the ID of the group that may read these files, or None if no group may.

        etcd must be able to read its own keys, but must not be able to read an administrator's
        key.
        """
        if self._owner is None or name in ADMINISTRATORS:
            return None
        return pwd.getpwnam(self._owner).pw_gid

    def _is_secure(self, name: str) -> bool:
        """Return whether the published directory has the expected owner, group and mode."""
        details = self.path(name).stat()
        readers = self._readers(name)
        mode = stat.S_IMODE(details.st_mode)
        expected = (os.geteuid(), 0o700 if readers is None else 0o750)
        return (details.st_uid, mode) == expected and readers in (None, details.st_gid)

    @staticmethod
    def _grant_read(directory: pathlib.Path, readers: int) -> None:
        """Let a group read a directory and its files."""
        for path in (*directory.iterdir(), directory):
            os.chown(path, -1, readers)
            path.chmod(0o750 if path == directory else 0o640)


_FACTS = codec.Codec(
    certificate.Facts,
    {
        "sans": codec.Form(max_items=10_000),
        "not_before": codec.Form(minimum=-1e12),
        "chain_not_before": codec.Form(minimum=-1e12),
    },
    otherwise=codec.Form(sanitize=True),  # A CA can put any characters into a name.
    names={"chain_not_before": "chain_begins", "chain_not_after": "ends_to_root"},
)


def _digest(cert: bytes, key: bytes, ca: bytes) -> str:
    return hashlib.sha256(b"\0".join((cert, key, ca))).hexdigest()


def _read(path: pathlib.Path) -> bytes:
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        return file.read()
