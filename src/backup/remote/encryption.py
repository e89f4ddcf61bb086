"""The option `backup-passphrase`, and how encrypted objects are named on a remote.

rclone's `crypt` encrypts the content of an object, and leaves its name in clear. The object
`a/b.json` is stored as `a/encrypted-KEY/b.json.bin`, where KEY identifies the passphrase. So one
listing shows every object and the passphrase that it needs. A wrong passphrase can look neither
like an empty folder nor like damage, and deleting needs no passphrase.

Here and in `Remote`, a *key* is that identifier, and the key "" stands for clear text.
"""

from __future__ import annotations

import enum
import hashlib
import re
from collections.abc import Mapping

import records
from backup.remote.error_map import Kind, RemoteError

OPTION = "backup-passphrase"
MIN_LENGTH = 12  # characters
MAX_LENGTH = 1024
MAX_PREVIOUS = 24  # passphrases
_OFF = "off"
READER = "etcd-charm-decrypt"
WRITER = "etcd-charm-encrypt"
ANY_KEY = "[0-9a-f]" * 8
"""Matches every key, both as a regular expression and in rclone's filters."""
SUFFIX = ".bin"
"""`crypt` adds this to each name. rclone 1.60 cannot leave it out."""
_PREFIX = "encrypted-"
_FOLDER = re.compile(f"{_PREFIX}({ANY_KEY})")
_STORED = re.compile(rf"(.*/|){_FOLDER.pattern}/([^/]+){re.escape(SUFFIX)}")
# crypt's file format: a header, and then blocks that each have an authenticator.
_HEADER_BYTES = 32
_AUTHENTICATOR_BYTES = 16
BLOCK_BYTES = 64 * 1024
MAGIC = b"RCLONE\0\0"
"""The first bytes of an encrypted object."""
# A random passphrase in Base64 can start with a slash, so a path needs more signs than that.
_SLIPS = {
    "a secret's URI": r"secret:\S+",
    "an unexpanded variable or command": (
        r"\$\(.*\)|\$\{.*\}|`.*`|\{\{.*\}\}|%\w+%|\$[A-Z_][A-Z0-9_]*|\$[a-z_][a-z0-9_]*"
    ),
    "a file's name": r".*\.(?i:txt|key|pem|pass|secret|asc|gpg|conf|env|json|ya?ml)",
    "a path": (
        r"(~\w*|\.\.?|\$[A-Z]+|\$\{\w+\}|file:|/home|/Users|/root|/tmp|/etc|/run|/var)/.*"
        r"|[A-Z]:\\.*|[a-z_.-]*(/[a-z0-9_.-]+)+"
    ),
}


class Encryption(enum.Enum):
    """How a stored object is encrypted, compared with the objects that would be written now."""

    CURRENT = "current"  # in the same way, which is not at all if there is no passphrase
    CLEAR = "clear"  # in clear text, although there is a passphrase
    PREVIOUS = "previous"  # with a passphrase from the field `previous`
    UNKNOWN = "unknown"  # with a passphrase that the secret lacks, so it cannot be read


class Passphrases(records.Redacted, frozen=True):
    """The passphrases that can decrypt objects.

    Attributes:
        current: the key of the passphrase that encrypts new objects, or "".
        texts: pairs of a key and its passphrase.
    """

    REDACTED = ("texts",)

    current: str = ""
    texts: tuple[tuple[str, str], ...] = ()

    @property
    def keys(self) -> list[str]:
        """The key of each passphrase."""
        return [key for key, _ in self.texts]

    @property
    def slip(self) -> str:
        """What the current passphrase looks like, if that is a mistake such as "a path", or ""."""
        text = dict(self.texts).get(self.current, "").strip("\"'")
        return next((name for name, pattern in _SLIPS.items() if re.fullmatch(pattern, text)), "")

    def with_previous(self, others: Passphrases) -> Passphrases:
        """Return these passphrases, with all of `others` as further previous ones."""
        return Passphrases(self.current, tuple(dict.fromkeys((*self.texts, *others.texts))))


NONE = Passphrases()


def read_secret(fields: Mapping[str, str], known: Passphrases = NONE) -> Passphrases:
    """Return the passphrases in the operator's secret.

    The keys in `known` are reused, because deriving one takes 40 ms, and every hook needs them.

    Raises:
        RemoteError: of kind CONFIG. It quotes nothing from the secret.
    """
    current, previous = (_read_lines(fields.get(name, "")) for name in ("passphrase", "previous"))
    # `juju update-secret` replaces every field, so a forgotten one must not turn encryption off.
    if len(current) != 1 or fields.keys() - {"passphrase", "previous"}:
        raise _invalid(
            "must have one line in its field passphrase, and no other field but previous"
        )
    if len(previous) > MAX_PREVIOUS:
        raise _invalid(f"has more than {MAX_PREVIOUS} previous passphrases. Remove the oldest")
    current = [] if is_off(fields) else current
    texts = dict.fromkeys((*current, *previous))
    if not all(MIN_LENGTH <= len(text) <= MAX_LENGTH and text.isprintable() for text in texts):
        raise _invalid(
            f"must have passphrases of {MIN_LENGTH} to {MAX_LENGTH} printable characters"
        )
    keys = {text: key for key, text in known.texts}
    pairs = tuple((keys.get(text) or _derive_key(text), text) for text in texts)
    return Passphrases(pairs[0][0] if current else "", pairs)


def is_off(fields: Mapping[str, str]) -> bool:
    """Return whether the operator's secret asks for clear text."""
    return [line.lower() for line in _read_lines(fields.get("passphrase", ""))] == [_OFF]


def _read_lines(text: str) -> list[str]:
    lines = (line.removeprefix("\ufeff").strip() for line in re.split(r"[\r\n]", text))
    return [line for line in lines if line]


def _invalid(problem: str) -> RemoteError:
    return RemoteError(Kind.CONFIG, f"the secret {OPTION} {problem}")


def _derive_key(passphrase: str) -> str:
    """Return the public identifier of a passphrase. It is part of the stored format.

    scrypt has the same cost here as in `crypt`, so the identifier makes guessing no cheaper.
    """
    return hashlib.scrypt(
        passphrase.encode(), salt=b"etcd-charm", n=16384, r=8, p=1, dklen=4
    ).hex()


def crypt_sections(
    path: str, target: str, obscured: str, *, is_s3: bool
) -> dict[str, dict[str, str]]:
    """Return the rclone remotes `READER` and `WRITER`.

    They decrypt below `path`, and encrypt below `target`. `obscured` is the passphrase as
    `rclone obscure` prints it.
    """
    crypt = {"type": "crypt", "remote": path, "filename_encryption": "off", "password": obscured}
    if not is_s3:
        return {READER: crypt, WRITER: crypt | {"remote": target}}
    # In rclone 1.60, `crypt` ignores --ignore-checksum. It deletes an upload whose ETag is not its
    # MD5, which is every upload to a bucket that uses KMS. It skips that comparison if the store
    # has no hashes, and `combine` has only the hashes that all of its upstreams have.
    #
    # `combine` sends HEAD requests, and fails if the store responds with 403 for a missing object.
    # `no_head_object` saves them. Every path then looks like an object, except a remote's root.
    quoted = target.replace(":", ",no_head_object=true:", 1).replace('"', '""')
    upstreams = f'"store={quoted}" unused=etcd-charm-no-hashes:'
    return {
        READER: crypt,
        WRITER: crypt | {"remote": "etcd-charm-combined:store"},
        "etcd-charm-combined": {"type": "combine", "upstreams": upstreams},
        "etcd-charm-no-hashes": {"type": "chunker", "remote": ":memory:", "hash_type": "none"},
    }


def folder_name(key: str) -> str:
    """Return the subfolder for the objects with a key, or "" for those in clear text."""
    return key and _PREFIX + key


def read_folder_name(name: str) -> str:
    """Return the key that a subfolder is for, or "" if it is an ordinary folder."""
    match = _FOLDER.fullmatch(name)
    return match[1] if match else ""


def crypt_name(name: str, key: str) -> str:
    """Return the name under which `crypt` shows an object."""
    folder, _, leaf = name.rpartition("/")
    return "/".join(filter(None, (folder, folder_name(key), leaf)))


def stored_name(name: str, key: str) -> str:
    """Return the name under which the store has an object."""
    return crypt_name(name, key) + (SUFFIX if key else "")


def read_stored_name(stored: str) -> tuple[str, str]:
    """Reverse `stored_name`: return the object's name and its key."""
    match = _STORED.fullmatch(stored) if stored.endswith(SUFFIX) else None
    return (match[1] + match[3], match[2]) if match else (stored, "")


def decrypted_size(stored: int) -> int:
    """Return the size in bytes of an encrypted object's content. -1 stands for unknown."""
    if stored < 0:
        return stored
    blocks, rest = divmod(max(stored - _HEADER_BYTES, 0), BLOCK_BYTES + _AUTHENTICATOR_BYTES)
    return blocks * BLOCK_BYTES + max(rest - _AUTHENTICATOR_BYTES, 0)
