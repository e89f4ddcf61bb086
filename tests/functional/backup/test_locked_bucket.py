"""The guide to a locked bucket works on a real MinIO, after a stolen key has destroyed it all."""

import datetime

import archive_site
import backup_parts as parts
import pytest

from backup.remote import rclone, selection, settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.restore import fetch
from backup.standby.credentials import Primary
from backup.standby.follower import Follower
from etcd.offline import snapshot
from hook.backups.manager import Backups
from hook.backups.sources import RestoreSources
from support import minio, needs

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("rclone_build")]


@pytest.fixture
def store(tmp_path):
    needs.require("rclone from apt")
    (tmp_path / "minio").mkdir()
    server = minio.MinIO(tmp_path / "minio")
    with server.serving():
        yield server


def follow(remote: rclone.Remote, keys, workdir) -> int:
    """Return the revision that a standby could promote."""
    workdir.mkdir()
    follower = Follower(remote, Primary(archive_site.FOLDER, keys, 1.0), workdir)
    survey = follower.survey()
    follower.fetch_backup(survey.wanted_backup(None, ()))
    follower.fetch_changes(survey)
    point = follower.prove()
    assert survey.shortfall(point) == ""
    return point.revision


@pytest.mark.parametrize("passphrase", ["off", "a long pass phrase"])
def test_archive_is_restored_from_before_an_attack(store, authority, tmp_path, passphrase):
    def connect() -> rclone.Remote:
        made = settings.from_config("store:my-bucket/etcd", config.read_text())
        return parts.with_passphrase(rclone.Remote(made), passphrase)

    def restore(remote: rclone.Remote, name: str) -> int:
        chosen = Choice(selection.RemoteState.READY, remote.settings)
        sources = RestoreSources(Backups(site.node, chosen, archive_site.FOLDER))
        detail, why = sources.find_recovery_source()
        assert detail, why
        return snapshot.verify(
            fetch.fetch(detail, tmp_path / name, remote, keys=site.keys).path
        ).revision

    lock, add_key, _, read_past, resume = minio.read_blocks("how-to/protect-backups.md", "bash")
    (store.folder / "policy.json").write_text(minio.read_blocks("how-to/backups.md", "json")[0])
    store.run(lock + add_key, key_id="unit", key_secret="secret-of-the-unit")
    config = store.folder / "rclone.conf"
    config.write_text(store.rclone_config("unit", "secret-of-the-unit"))
    assert connect().check() == ""
    site = archive_site.Site(tmp_path, authority, connect())
    try:
        site.start_archiver(site.back_up(verified=True))
        for _ in range(3):
            site.wait_archived(revision := site.online.put("/key", "value"))
    finally:
        site.close()
    before = datetime.datetime.now(datetime.UTC).isoformat()
    store.attack(config.read_text())
    assert connect().list() == ()

    store.run(read_past, before=before)
    assert restore(connect(), "past") == revision
    assert follow(connect(), site.keys, tmp_path / "standby") == revision
    with pytest.raises(RemoteError, match="sets version_at") as caught:
        connect().check()
    assert not caught.value.transient

    put_back = resume.partition("juju ")[0].replace("production", archive_site.FOLDER)
    store.run(put_back, before=before)
    assert restore(connect(), "present") == revision
    assert connect().check() == ""
