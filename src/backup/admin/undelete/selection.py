"""Which keys to undelete: a prefix, a Kubernetes namespace, and patterns."""

from __future__ import annotations

import fnmatch
import functools
import glob
import itertools
import re
from typing import TYPE_CHECKING

import msgspec

from backup.admin.undelete import kubernetes
from cluster.access.model import CHARM_PREFIX
from errors import BackupError
from values.invalid import quote

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from etcd.client.api import Client

_NAMESPACE = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_KIND = re.compile(r"(namespaces?|ns)/")  # as in the output of `kubectl get -o name`
_WILDCARD = re.compile(rb"[*?[]")
_ELECTION_RESOURCES = (b"leases/", b"masterleases/")
_LOCK_WORD = re.compile(rb"(?<![a-z])(locks?|mutex|leader|elections?)(?![a-z])", re.IGNORECASE)
_LOCK_QUEUE = re.compile(rb"/(read|write|waiters)/[0-9]{19}\Z")  # ends in Unix nanoseconds


class Selection(msgspec.Struct, frozen=True, dict=True):
    """The keys that the operator asked for. A key must meet all conditions that are given.

    Attributes:
        prefix: the start of every selected key.
        namespace: a Kubernetes namespace, or b"". The namespace object is selected regardless of
            `prefix` and `include`, because its contents are unusable without it.
        root: the API server's `--etcd-prefix`, with a trailing slash.
        include: shell-style patterns. If there are any, a key must match one of them.
        exclude: shell-style patterns of keys to skip.
    """

    prefix: bytes = b""
    namespace: bytes = b""
    root: bytes = kubernetes.DEFAULT_ROOT
    include: tuple[bytes, ...] = ()
    exclude: tuple[bytes, ...] = ()

    @classmethod
    def parse(
        cls,
        prefix: str = "",
        namespace: str = "",
        include: Iterable[str] = (),
        exclude: Iterable[str] = (),
    ) -> Selection:
        """Parse the operator's parameters. Each pattern may be a comma-separated list.

        If a namespace is given, a prefix that is not under `/registry/` is taken to be the API
        server's `--etcd-prefix`.

        Raises:
            BackupError: the namespace is invalid, or nothing is selected.
        """
        name = _KIND.sub("", namespace.strip().lower(), count=1)
        if namespace and not _NAMESPACE.fullmatch(name):
            raise BackupError(
                f"{quote(namespace)} is not the name of a Kubernetes namespace. Give one name of "
                "letters, digits and hyphens. Nothing was changed"
            )
        start = prefix.encode()
        root = kubernetes.DEFAULT_ROOT
        included = _parse_patterns(include)
        if not (start or name or included):
            raise BackupError(
                "No keys are selected. Give a non-empty prefix, a namespace, or an include "
                "pattern. Nothing was changed"
            )
        if name and not start.startswith(root) and not root.startswith(start):
            root = start.rstrip(b"/") + b"/"
        return cls(start, name.encode(), root, included, _parse_patterns(exclude))

    @property
    def namespace_key(self) -> bytes:
        """The key of the namespace object, or b"" if no namespace is selected."""
        return kubernetes.namespace_key(self.root, self.namespace) if self.namespace else b""

    def prefixes(self, client: Client, revision: int) -> Iterator[bytes]:
        """Yield, in order, non-overlapping prefixes that cover the keys selected at `revision`.

        The caller reads only these prefixes. If a namespace is selected, it therefore does not
        have to read the objects of other namespaces.
        """
        if not self.namespace:
            starts = [_WILDCARD.split(pattern)[0] for pattern in self.include]
            columns = zip(*starts, strict=False)
            shared = bytes(c[0] for c in itertools.takewhile(lambda c: len(set(c)) == 1, columns))
            yield shared if shared and shared.startswith(self.prefix) else self.prefix
            return
        for directory in kubernetes.iter_resources(client, self.root, revision):
            inside = directory + self.namespace
            yield inside if inside == self.namespace_key else inside + b"/"

    def selects(self, key: bytes) -> bool:
        """Return whether the operator asked for a key, without applying the `exclude` patterns."""
        if self.namespace:
            if key == self.namespace_key:
                return True
            if kubernetes.namespace_of(self.root, key) != self.namespace:
                return False
        return key.startswith(self.prefix) and (not self.include or _matches(self.include, key))

    def restores(self, key: bytes) -> bool:
        """Return whether a key is selected, and is not skipped because of its name."""
        return self.selects(key) and not self.excludes(key) and not self.is_transient(key)

    def names(self, key: bytes) -> bool:
        """Return whether the operator gave a key's whole name, as `prefix` or in `include`."""
        return key == self.prefix or key in self.include or glob.escape(key) in self.include

    def excludes(self, key: bytes) -> bool:
        """Return whether a key matches an `exclude` pattern."""
        return bool(self.exclude) and _matches(self.exclude, key)

    def is_transient(self, key: bytes) -> bool:
        """Return whether a key is skipped because it is short-lived.

        This applies to the charm's own keys, and to Kubernetes elections. It also applies to
        Kubernetes events, unless the operator named them in `prefix` or `include`.
        """
        return key.startswith(self._transient_prefixes)

    @functools.cached_property
    def _transient_prefixes(self) -> tuple[bytes, ...]:
        named = {
            part for text in (self.prefix, *self.include) for part in re.split(rb"[/*]", text)
        }
        resources = _ELECTION_RESOURCES + (() if b"events" in named else (b"events/",))
        return (CHARM_PREFIX.encode(), *(self.root + name for name in resources))


def is_lock(key: bytes, lease: int) -> bool:
    """Return whether a key holds a lock, or stands in an election.

    Clients release a lock by deleting its key, and often keep the lease. If the key came back, it
    would block all other clients. etcd's own locks and elections end the key in the hexadecimal ID
    of its lease, and its `RWMutex` and `DoubleBarrier` in a time. Other clients use a fixed name,
    such as Patroni's `leader` or `/locks/NAME`.
    """
    if not lease:
        return False
    return key.endswith(b"/%x" % lease) or bool(_LOCK_QUEUE.search(key) or _LOCK_WORD.search(key))


def _parse_patterns(texts: Iterable[str]) -> tuple[bytes, ...]:
    """Return the shell-style key patterns in these comma-separated lists.

    A pattern that ends in a slash gets a `*` appended, so that it matches every key below it.
    """
    patterns = (part.strip() for text in texts for part in text.split(","))
    return tuple(
        (f"{each}*" if each.endswith("/") else each).encode() for each in patterns if each
    )


def _matches(patterns: tuple[bytes, ...], key: bytes) -> bool:
    return any(fnmatch.fnmatchcase(key, pattern) for pattern in patterns)
