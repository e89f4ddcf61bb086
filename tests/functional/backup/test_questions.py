"""The commands that only read, with a real etcd and archiver on S3."""

import contextlib
import json
import time

import archive_site
import pytest

from backup import keeper_files
from backup.remote.objects import Objects
from commands.backups import diff_backup, history, list_backups, preview
from etcd.client import bulk
from support import fake_host

pytestmark = pytest.mark.slow


@pytest.fixture
def site(tmp_path, authority, s3, monkeypatch):
    monkeypatch.setattr(keeper_files, "FOLDERS", tmp_path / "folders")
    with contextlib.closing(archive_site.Site(tmp_path, authority, s3)) as made:
        yield made


@pytest.fixture
def listings(monkeypatch) -> list[str]:
    """Return a list that receives the last part of each folder that is listed recursively."""
    listed, scan = [], Objects._scan

    def record(remote, source, *arguments):
        if "--recursive" in source:
            listed.append(source[-1].rpartition("/")[2])
        scan(remote, source, *arguments)

    monkeypatch.setattr(Objects, "_scan", record)
    return listed


def count_changes(result) -> tuple[int, ...]:
    return tuple(int(result.results[each]) for each in ("added", "changed", "deleted"))


def test_each_question_lists_at_most_once(site, listings, monkeypatch, tmp_path):
    online, host = site.online, fake_host.create(backups=site.operations)
    for number in range(10):
        online.put(f"/app/{number}", "then")
    site.start_archiver(site.back_up(verified=True), interval=0.1)
    site.wait_archived(before := online.put("/app/same", "then"))
    at = str(int(time.time()) + 1)
    time.sleep(int(at) + 1 - time.time())  # A write close to that time might be included.
    online.put("/app/same", "then")
    online.put("/app/0", "now")
    online.put("/app/new", "now")
    site.wait_archived(last := online.delete("/app/9"))
    site.archiving.close()
    online.put("/unarchived", "x")

    def ask(command, *arguments, lists=("snapshots", "archive")):
        listings.clear()
        result = command(host, *arguments)
        assert listings == list(lists)
        return result

    assert ask(list_backups.list_backups, "").results["gaps"] == ""
    assert ask(preview.preview, 1, "", 0, at).results["revision"] == str(before)
    recent = ask(history.history, "/app/", "1h", 2, "")
    assert [each["key"] for each in recent.data] == ["/app/new", "/app/9"]
    assert recent.results["unarchived-revisions"] == "1"

    diff = diff_backup.diff_backup
    live = ask(diff, "/app/", 5, "", "", before, lists=())
    assert count_changes(live) == (1, 1, 1) and "own history" in live.results["moment"]
    assert ask(diff, "/app/", 5, "", "", 0, at).results == live.results

    # A compaction interrupts the comparison, which then uses the backup and the archive.
    read = bulk._read_page

    def compact_after_a_page(transport, start, *arguments, **options):
        if start != b"/app/" and online.has_revision(before):
            online.compact(last)
        return read(transport, start, *arguments, **options)

    monkeypatch.setattr(bulk, "_read_page", compact_after_a_page)
    rebuilt = ask(diff, "/app/", 5, "", str(tmp_path / "saved"), 0, at)
    assert rebuilt.data == live.data and "archive segment" in rebuilt.results["moment"]
    saved = map(json.loads, (tmp_path / "saved").read_text().splitlines())
    assert [each["what"] for each in saved] == ["changed", "deleted", "added"]
