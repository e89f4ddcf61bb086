"""A real cluster is compared with the last write of a real backup and a real segment."""

import archive_site
import pytest

from backup import worker
from backup.continuity import reverted
from backup.pitr.archive import Archive
from etcd.changelog import last_write

pytestmark = pytest.mark.slow


@pytest.fixture
def sites(tmp_path, authority, local):
    """Two clusters with the same first write. The second stands for the first after a revert."""
    made = []
    for name in ("first", "second"):
        (tmp_path / name).mkdir()
        made.append(archive_site.Site(tmp_path / name, authority, local))
        made[-1].online.put("/common", "x")
    yield made
    for each in made:
        each.close()


def is_reverted(site, tips) -> bool:
    return reverted.is_reverted(
        site.online, worker.cluster_from_config(site.config.connection), tips
    )


@pytest.mark.parametrize("last", ["put", "leased put", "deletion"])
@pytest.mark.parametrize("stored_in", ["backup", "segment"])
def test_other_history_is_noticed_after_it_has_passed_the_stored_one(sites, last, stored_in):
    site, other = sites
    site.start_archiver(base := site.back_up())
    if last == "deletion":
        site.online.delete("/common")
    else:
        site.online.put(b"/\xff", "value", site.online.grant(60) if last == "leased put" else 0)
    if stored_in == "backup":
        site.back_up()
        tips = reverted.find_backup_tips(site.catalog.read(), base.cluster_id)
    else:
        site.wait_archived(site.online.revision())
        archive = Archive(site.remote, archive_site.FOLDER)
        (folder := site.folder / "tips").mkdir()
        tips = reverted.read_archive_tips(archive, base.cluster_id, site.keys, folder)
    assert is_reverted(other, tips), "it is behind"
    for each in sites:
        for key in (b"/\xff", b"/common", b"/\xff"):
            each.online.put(key, "later")
    assert is_reverted(other, tips) and not is_reverted(site, tips)
    site.online.compact(site.online.revision())
    assert not is_reverted(site, tips), "a compaction is no revert"


@pytest.mark.parametrize("last", ["put", "deletion"])
def test_compacted_backup_contradicts_only_another_history(sites, last):
    site, other = sites
    writes = []
    for each in sites:
        each.start_archiver(base := each.back_up())
        each.online.put("/other", "x")
        if each is site and last == "deletion":
            each.online.delete("/common")
        else:
            each.online.put("/common", each.folder.name)
        each.wait_archived(revision := each.online.revision())
        archive = Archive(each.remote, archive_site.FOLDER)
        own = archive.list_segments(base.cluster_id)
        holder = next(s for s in own if s.first <= revision <= s.last)
        (folder := each.folder / "tips").mkdir()
        writes.append(last_write.read_segment(*archive.download([holder], folder)))
    site.online.compact(revision, physical=True)
    backup = site.back_up()
    assert backup.oldest_revision == backup.revision == other.online.revision()
    assert [backup.contradicts(each) for each in writes] == [False, True]
