"""Undeleting 200,000 keys that one request deleted, on one local member with the archiver.

`undelete` from the archive first rebuilds the earlier data and starts a temporary etcd on it. It
needs neither step while the cluster still has that revision. A revert of 1% of the keys is
compared with undeleting as many.
"""

import contextlib
import importlib
import os
import pathlib
import sys
import tempfile
import time
from typing import TYPE_CHECKING, Any

import errors
from backup.admin.undelete.procedure import Site
from backup.remote import rclone, settings
from benchmarks import ROOT
from benchmarks.support.figures import Benchmark, Figure, log, stopwatch
from commands.backups import undelete
from etcd import proto
from etcd.client import bulk
from functional import signing
from machine import processes

if TYPE_CHECKING:
    from collections.abc import Iterator

_KEYS = 200_000
_BATCH = 125  # keys per transaction when the test data is written
_PREFIX = b"/registry/configmaps/"
_NAME = _PREFIX + b"production-team-%03d/checkout-service-settings-%s"  # 83 bytes
_VALUE_SIZE = 500  # bytes
_GOAL = 60.0  # seconds
_DELETE_TIMEOUT = 300.0  # seconds


def measure() -> Iterator[Figure]:
    """Delete and undelete the keys twice: before and after etcd has compacted its history."""
    processes.PATH = os.environ["PATH"]  # `make bench` puts the tests' etcd and rclone there
    with _archived_member() as site:
        log(f"Writing {_KEYS:,} keys")
        for first in range(0, _KEYS, _BATCH):
            entries = [_entry(number) for number in range(first, first + _BATCH)]
            bulk.write_all(site.online.transport, entries)
        site.wait_archived(site.online.revision())

        yield _compare_revert(site)
        site.wait_archived(site.online.revision())

        before = time.time()
        with stopwatch() as seconds:
            _delete_all(site)
        yield Figure("Deleting 200,000 keys in one request", seconds())
        yield _undelete(site, "by time, right after the delete", time_text=str(before))

        site.wait_archived(site.online.revision())
        deleted = _delete_all(site)
        with stopwatch() as seconds:
            site.wait_archived(deleted)
        yield Figure("Archiving a delete of 200,000 keys", seconds())
        gaps = site.operations.recovery_points().gaps
        assert not gaps, gaps
        site.online.compact(deleted, physical=True)
        yield _undelete(site, "from a backup and the archive", revision=deleted - 1)


@contextlib.contextmanager
def _archived_member() -> Iterator[Any]:
    """Yield a local etcd member whose changes are archived to a local folder.

    The result is an `archive_site.Site`, a helper class from the functional tests.
    """
    sys.path.append(str(ROOT / "tests/functional/backup"))
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        config = f"[disk]\ntype = alias\nremote = {folder / 'remote'}\n"
        (folder / "remote").mkdir()
        remote = rclone.Remote(settings.from_config("disk:backups", config))
        authority = signing.Authority(folder / "ca")
        site = importlib.import_module("archive_site").Site(folder, authority, remote)
        with contextlib.closing(site):
            site.start_archiver(site.back_up())
            yield site


def _entry(number: int) -> bulk.NewKey:
    name = _NAME % (number % 100, os.urandom(8).hex().encode())
    return bulk.NewKey(name, os.urandom(_VALUE_SIZE), 0)


def _delete_all(site: Any) -> int:
    """Delete the keys in one request, and return its revision."""
    request = proto.DeleteRangeRequest(key=_PREFIX, range_end=bulk.prefix_end(_PREFIX))
    revision = site.online.revision() + 1
    # The request may time out even though etcd applies the deletion.
    with contextlib.suppress(errors.UnfinishedError):
        site.online.transport.call("KV/DeleteRange", request, repeatable=False)
    deadline = time.monotonic() + _DELETE_TIMEOUT
    while time.monotonic() < deadline:
        with contextlib.suppress(errors.UnfinishedError):
            if site.online.revision() == revision:
                return revision
        time.sleep(0.1)
    raise TimeoutError("etcd did not apply the delete")


def _compare_revert(site: Any) -> Figure:
    """Delete and undelete every hundredth key, and then overwrite and revert the same keys."""
    client = site.online
    where = Site(site.member.client, lambda: site.operations, site.folder / "work")
    team = _NAME.partition(b"/checkout")[0] % 0 + b"/"

    def time_undo(good: int, *, overwrite: bool) -> float:
        request = undelete.UndeleteRequest(
            _PREFIX.decode(),
            revision=good,
            until=client.revision(),
            overwrite=overwrite,
            confirm=True,
        )
        with stopwatch() as seconds:
            assert undelete.run(where, request).data["restored"] == _KEYS // 100
        return seconds()

    good = client.revision()
    client.transport.call(
        "KV/DeleteRange", proto.DeleteRangeRequest(key=team, range_end=bulk.prefix_end(team))
    )
    baseline = time_undo(good, overwrite=False)
    good = client.revision()
    entries = [
        bulk.NewKey(each.key, os.urandom(_VALUE_SIZE), 0, each.mod_revision)
        for each in client.iter_prefix(team)
    ]
    for first in range(0, len(entries), _BATCH):
        bulk.write_all(client.transport, entries[first : first + _BATCH])
    seconds = time_undo(good, overwrite=True)
    return Figure(
        "Reverting 2,000 of 200,000 keys", seconds, baseline, 1, against="`undelete` of as many"
    )


def _undelete(site: Any, case: str, **point: Any) -> Figure:
    where = Site(site.member.client, lambda: site.operations, site.folder / "work")
    with stopwatch() as seconds:
        undelete.run(where, undelete.UndeleteRequest(_PREFIX.decode(), confirm=True, **point))
    figure = Figure(f"Undeleting 200,000 keys {case}", seconds(), _GOAL, 1, against="a minute")
    assert site.online.count() == _KEYS
    return figure


BENCHMARKS = (Benchmark("undelete", "undeleting 200,000 keys that one request deleted", measure),)
