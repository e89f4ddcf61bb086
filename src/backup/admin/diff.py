"""A moment of the past beside the cluster as it is now: what differs, and how keys come back.

The moment is served by an etcd of its own on loopback, so that both are read key by key in order:
memory does not grow with how many there are.
"""

from __future__ import annotations

import base64
import collections
import contextlib
import dataclasses
import errno
import json
import os
import pathlib
from typing import TYPE_CHECKING, NamedTuple

import errors
from backup import create, verify
from backup.admin import operations
from backup.admin.restore_target import Chosen
from backup.pitr import archive
from backup.restore import fetch, snapshot_file
from etcd.client import responses
from etcd.client.api import Client
from etcd.offline import snapshot
from etcd.storage import bbolt_writer
from machine import files

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator
    from typing import TextIO


_NAMED = 20  # deleted keys


class Difference(NamedTuple):
    """A key that is another one now.

    Attributes:
        key: which one.
        then: what it was, None where it was not there.
        now: what it is, None where it is not there.
    """

    key: bytes
    then: responses.KeyValue | None
    now: responses.KeyValue | None

    @property
    def what(self) -> str:
        """What became of it since: `added`, `changed` or `deleted`."""
        if self.then is None:
            return "added"
        return "deleted" if self.now is None else "changed"


@dataclasses.dataclass
class Undeleted:
    """What became of the keys that were there then.

    Attributes:
        deleted: that are not there any more, and come back.
        newer: that were written since, and stay as they are.
        leased: that ended with a lease, which nobody keeps alive any more: they do not come back.
        named: the first of the deleted ones.
    """

    deleted: int = 0
    newer: int = 0
    leased: int = 0
    named: list[bytes] = dataclasses.field(default_factory=list[bytes])


@dataclasses.dataclass
class Told:
    """Differences, counted.

    Attributes:
        counts: by what became of the keys.
        first: the first ones.
    """

    counts: collections.Counter[str]
    first: list[Difference]


@contextlib.contextmanager
def opened(
    own: operations.Operations, moment: Chosen, prefix: str
) -> Generator[Iterator[responses.KeyValue]]:
    """The keys of a moment, in order, from an etcd on loopback that holds it.

    Args:
        own: the cluster's backups.
        moment: which one.
        prefix: what the keys begin with.

    Raises:
        errors.EtcdError: it does not start.
        rclone_errors.RemoteError: what it is made from cannot be had, or is damaged.
    """
    base, segments = moment.way.base, archive.digest(moment.way.segments)
    place = (own.folder, base.id, base.sha256, base.size)
    with create.scratch(own.workdir) as folder:
        source = fetch.Moment(*place, moment.way.revision, segments)
        remote, other = own.holding(moment.found.listing, base.id)
        fetched = fetch.fetch(source, folder / "fetched", remote, other=other, keys=own.keys)
        with verify.opened(fetched.path, folder / "past") as online:
            yield online.each(prefix, moment.way.revision)  # its leases end meanwhile


@contextlib.contextmanager
def opened_file(
    path: pathlib.Path, workdir: pathlib.Path, prefix: str
) -> Generator[tuple[int, Iterator[responses.KeyValue]]]:
    """Yield the revision of a snapshot file and its keys in order, from an etcd on loopback.

    Args:
        path: a snapshot in any form that `restore` accepts. It needs no hash.
        workdir: on a disk with room for two copies of the database.
        prefix: what the keys begin with.

    Raises:
        errors.EtcdError: the file cannot be used, or the etcd does not start.
    """
    with create.scratch(workdir) as folder:
        copy = snapshot_file.copy_database(path, folder / "fetched")
        try:
            info = snapshot.verify(copy.path, allow_missing_hash=True)
        except errors.EtcdError as error:
            error.args = (str(error).replace(str(copy.path), str(path)),)
            raise
        if not info.hashed:
            bbolt_writer.seal(copy.path)  # the scratch etcd is restored with a hash check
        with verify.opened(copy.path, folder / "past") as online:
            yield info.revision, online.each(prefix, info.revision)


def differences(
    then: Iterable[responses.KeyValue], now: Iterable[responses.KeyValue]
) -> Iterator[Difference]:
    """What was added, changed and deleted, in the order of the keys.

    Args:
        then: the keys of a moment, in order.
        now: those of a later one.
    """
    old, new = iter(then), iter(now)
    was, is_ = next(old, None), next(new, None)
    while was or is_:
        if was and (is_ is None or was.key < is_.key):
            yield Difference(was.key, was, None)
            was = next(old, None)
        elif is_ and (was is None or is_.key < was.key):
            yield Difference(is_.key, None, is_)
            is_ = next(new, None)
        elif was and is_:
            if was.value != is_.value:
                yield Difference(was.key, was, is_)
            was, is_ = next(old, None), next(new, None)


def told(found: Iterable[Difference], count: int, path: str = "") -> Told:
    """Count differences, and write them down.

    Args:
        found: what differs.
        count: how many to answer with.
        path: a new file, in which each is a line of JSON, with key and values in base64 as etcdctl
            has them; "" for none.

    Raises:
        operations.BackupError: the file cannot be made, or is there already.
    """
    result = Told(collections.Counter(), [])
    with _new(path) as file:
        for each in found:
            result.counts[each.what] += 1
            if len(result.first) < count:
                result.first.append(each)
            if file:
                line = {
                    "what": each.what,
                    "key": base64.b64encode(each.key).decode(),
                    "then": _encoded(each.then),
                    "now": _encoded(each.now),
                }
                file.write(json.dumps(line) + "\n")
    return result


@contextlib.contextmanager
def _new(path: str) -> Generator[TextIO | None]:
    """A file that was not there, for root alone: it has values of etcd's."""
    if not path:
        yield None
        return
    target = pathlib.Path(path)
    try:
        if not target.is_absolute():
            raise OSError(errno.EINVAL, "it is not an absolute path")
        with files.reached(target.parent) as there:
            flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW
            with os.fdopen(os.open(target.name, flags, 0o600, dir_fd=there), "w") as file:
                yield file
    except OSError as error:
        raise operations.BackupError(f"{path} cannot be written: {error.strerror}") from error


def _encoded(found: responses.KeyValue | None) -> str | None:
    return base64.b64encode(found.value).decode() if found else None


def undelete(found: Iterable[Difference], online: Client | None) -> Undeleted:
    """Write back what was deleted, each key only where it is still not there.

    Args:
        found: what differs.
        online: the cluster, None to count only.

    Raises:
        errors.EtcdError: the cluster does not answer; what came back stays, and doing it again
            brings the rest.
    """
    told = Undeleted()
    for each in found:
        if each.then is None:
            continue
        if each.now is not None:
            told.newer += 1
        elif each.then.lease:
            told.leased += 1
        elif online and not online.create(each.key, each.then.value):
            told.newer += 1  # somebody wrote it meanwhile
        else:
            told.deleted += 1
            told.named += [each.key] if len(told.named) < _NAMED else []
    return told
