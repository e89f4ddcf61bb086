"""A release of etcd on a copy of a member's data, before the member itself gets it.

The copy is forced to be a cluster of one, on loopback, with certificates that no member believes.
What a release cannot read, in the database or in the log, ends it here and not in the cluster.
"""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import shutil
import time
from typing import TYPE_CHECKING

import errors
from cluster.model import versions
from cluster.model.view import Member
from etcd import protowire
from etcd.client import snapshot_stream
from etcd.client.api import Client
from etcd.datadir import inspection
from etcd.offline import snapshot
from etcd.release import downgrade
from etcd.server import config as etcd_config
from etcd.server import service, temporary
from etcd.server.temporary import ScratchError
from etcd.storage import bbolt, wal
from machine import files

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterable


WAIT = 120.0  # seconds for it to come up, beside reading its database
_WRITES = 3
_KEY = b"\0etcd-charm/rehearsal"
_NAME = re.compile(r"[0-9a-f]{16}-[0-9a-f]{16}\.snap")  # term and index
_ZEROS = bytes(64 << 10)
_LARGEST_SNAPSHOT = 64 << 20  # bytes; raft's hold who the members are, and no keys


def why_not(
    program: pathlib.Path,
    config: etcd_config.Config,
    taken: pathlib.Path,
    folder: pathlib.Path,
    present: etcd_config.Config | None = None,
    begins: tuple[str, bytes] = ("", b""),
) -> str:
    """Why a release cannot run a member, "" where it can: it reads, writes and compacts.

    Args:
        program: its `etcd`.
        config: what the member would be told; its data is only read.
        taken: a snapshot of the member, just taken: a database that is written to has no copy.
        folder: where to work, on a disk with room for the data; made and removed.
        present: what the present etcd is told, where that has to write the data anew before: see
            `rewrites_log`, and `downgrade`.
        begins: raft's newest snapshot from before `taken` was, see `raft_snapshot`.

    Raises:
        errors.EtcdError: that cannot be told now, for reasons that are not the release's.
    """
    try:
        files.remove(folder)
        folder.mkdir(mode=0o700, parents=True)
        place = folder / "etcd"
        place.mkdir()
        _copy(config.data_dir, taken, place / "data", begins)
        if present is not None:
            first = dataclasses.replace(present, snapshot_count=1)
            down = config.version[:2] < present.version[:2]
            lowered = f"{versions.dotted(config.version[:2])}.0" if down else ""
            if why := _started(service.binary("etcd"), first, place, lowered):
                raise errors.DataError(f"the present etcd does not run on a copy: {why}")
        return _started(program, config, place)
    except OSError as error:
        raise errors.DataError(
            f"the new etcd cannot be tried in {folder}: {error.strerror or error}"
        ) from error
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def rewrites_log(runs: tuple[int, ...], to: tuple[int, ...]) -> bool:
    """Whether a release stumbles over what the log may still hold from before the present one.

    3.7 ends at entries that 3.5 wrote (seen with 3.7.3): they may lie there until raft's next
    snapshot, which 3.6 takes after `snapshot-count` entries.
    """
    return runs[:2] == (3, 6) and to[:2] == (3, 7)


def newest_snapshot(data_dir: pathlib.Path) -> str:
    """Name of raft's newest snapshot, by term and index; "" where there is none."""
    return max((path.name for path in _raft_snapshots(data_dir)), default="")


def _raft_snapshots(data_dir: pathlib.Path) -> list[pathlib.Path]:
    """Those that bear a name of etcd's: it passes over others, too."""
    found = files.listed(data_dir / "member" / "snap", ".snap")
    return [path for path in found if _NAME.fullmatch(path.name)]


def raft_snapshot(data_dir: pathlib.Path) -> tuple[str, bytes]:
    """Raft's newest snapshot, by name and content; "" where there is none.

    Etcd keeps five: while a large database is copied, a busy member may make as many.

    Raises:
        errors.DataError: it is larger than any that etcd makes.
        OSError: it cannot be read.
    """
    if not (name := newest_snapshot(data_dir)):
        return "", b""
    path = data_dir / "member" / "snap" / name
    with files.opened(path) as descriptor:
        if (size := os.fstat(descriptor).st_size) > _LARGEST_SNAPSHOT:
            raise errors.DataError(f"{path} has {size} bytes, which none of etcd's has")
        return name, os.read(descriptor, size)


def misread(taken: pathlib.Path, members: Iterable[Member]) -> list[str]:
    """What a member's database says otherwise than etcd's member list, a few words for each.

    Where they differ etcd 3.6 goes by the database, and does not start or calls members that are
    gone: 3.5.1 to 3.5.19 leave promoted learners there as learners (etcd#19557), releases before
    3.5.26 keep some that were removed.
    """
    listed = {member.id: member for member in members}
    with bbolt.File(taken) as file:
        kept = [json.loads(value) for _, value in file.items(file.bucket(b"members"))]
    found = [
        f"{listed[each['id']].name} as a learner"
        for each in kept
        if each["id"] in listed and each.get("isLearner") and not listed[each["id"]].learner
    ]
    gone = [each for each in kept if each["id"] not in listed]
    found += [f"{each.get('name') or format(each['id'], 'x')}, which was removed" for each in gone]
    return sorted(found)


def room(data_dir: pathlib.Path, database: int) -> int:
    """Bytes that a rehearsal needs, the snapshot included.

    Args:
        data_dir: the member's.
        database: bytes of its database.
    """
    copied = (*wal.logs(data_dir), *_raft_snapshots(data_dir))
    return 2 * database + sum(path.lstat().st_size for path in copied) + (256 << 20)


def _copy(
    data_dir: pathlib.Path, taken: pathlib.Path, target: pathlib.Path, begins: tuple[str, bytes]
) -> None:
    """Copy what a running member has, in an order in which a start finds it whole.

    Raft's snapshots are no newer than the database, and the log goes on after both. Those that the
    member made since stay behind, with the log from there on: etcd would call that corrupt.

    Raises:
        errors.DataError: it made so many since that none is left from before, or no log of then.
    """
    member = target / "member"
    (member / "snap").mkdir(parents=True)
    with bbolt.File(taken) as file:
        applied = int.from_bytes(file.get(file.bucket(b"meta"), b"consistent_index") or b"", "big")
    names = {path.name for path in _raft_snapshots(data_dir)}
    older = {name for name in {*names, begins[0]} if name and int(name[17:33], 16) <= applied}
    for name in older & names:
        with contextlib.suppress(FileNotFoundError):  # etcd keeps five
            _copy_file(data_dir / "member" / "snap" / name, member / "snap" / name)
    if begins[0] in older and not (member / "snap" / begins[0]).exists():
        (member / "snap" / begins[0]).write_bytes(begins[1])
    _copy_file(taken, member / "snap" / "db")
    with (member / "snap" / "db").open("r+b") as database:
        database.truncate(taken.stat().st_size - snapshot_stream.SNAPSHOT_HASH)
    (member / "wal").mkdir()
    for path in wal.logs(data_dir):
        with contextlib.suppress(FileNotFoundError):
            _copy_file(path, member / "wal" / path.name)
    logs = wal.logs(target)
    since = int(newest_snapshot(target)[17:33] or "0", 16)
    if (names and not older) or (logs and int(logs[0].name[17:33], 16) > since):
        raise errors.DataError("the member took too many writes while its database was copied")
    _end_log(logs, applied)


def _end_log(logs: list[pathlib.Path], applied: int) -> None:
    """End a log before it marks a snapshot of raft's that is newer than the database."""
    for number, log in enumerate(logs):
        end = 0
        for record in wal.records(log):
            if record.kind == wal.SNAPSHOT and protowire.number(record.data, 1) > applied:
                os.truncate(log, end)
                for later in logs[number + 1 :]:
                    later.unlink()
                return
            end = record.end


def _copy_file(source: pathlib.Path, target: pathlib.Path) -> None:
    """Copy a file without the zeros that etcd fills its logs up with.

    To write 64 MiB of them for each would keep the disk from the member that serves.
    """
    with (
        files.opened(source) as descriptor,
        open(descriptor, "rb", closefd=False) as taken,
        target.open("xb") as made,
    ):
        while block := taken.read(len(_ZEROS)):
            if block == _ZEROS:
                made.seek(len(block), os.SEEK_CUR)
            else:
                made.write(block)
        made.truncate()


def _started(
    program: pathlib.Path, config: etcd_config.Config, folder: pathlib.Path, lowered: str = ""
) -> str:
    """Why a release does not run on the copy; for `lowered`, see `downgrade.lower`."""
    alone = temporary.config(config.name, folder)
    told = dataclasses.replace(
        config,
        data_dir=alone.data_dir,
        listen_client_urls=alone.listen_client_urls,
        advertise_client_urls=alone.advertise_client_urls,
        listen_peer_urls=alone.listen_peer_urls,
        advertise_peer_urls=alone.advertise_peer_urls,
        metrics_urls=(),
        server_tls=alone.server_tls,
        peer_tls=alone.peer_tls,
        gateway_tls=None,
        gateway=True,
        revoked=None,
        compare=False,
    )
    wait = WAIT + inspection.database_size(alone.data_dir) / snapshot.SLOW_DISK
    until = time.monotonic() + wait

    def in_time() -> None:
        if time.monotonic() > until:
            raise errors.ToolError(f"it was not ready within {wait:.0f} s")

    try:
        with temporary.on_copy(told, program) as member, member.client() as online:
            member.await_healthy(online, in_time)
            _use(online)
            if lowered and not downgrade.lower(member.client, lowered, WAIT):
                return f"its data cannot be written for etcd {lowered} within {WAIT:.0f} s"
    except ScratchError as error:
        if error.machine:
            raise errors.ToolError(f"the new etcd cannot be tried: {error}") from error
        return str(error)
    except errors.UnfinishedError as error:  # it came up, and the machine is too slow for it now
        raise errors.ToolError(f"the new etcd cannot be tried: {error}") from error
    except errors.EtcdError as error:
        return str(error)
    return ""


def _use(online: Client) -> None:
    """Write, read and compact.

    Raises:
        errors.EtcdError: it does not do as it should.
    """
    online.put(_KEY, b"written")
    found = online.get(_KEY)
    if found is None or found.value != b"written":
        raise errors.DataError("it does not read what was written")
    for _ in range(_WRITES):  # with a snapshot-count of 1 they bring about a snapshot
        online.delete(_KEY)
        online.put(_KEY, b"written")
    online.compact(online.revision())
