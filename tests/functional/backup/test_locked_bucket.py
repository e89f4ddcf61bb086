"""The guide to a locked bucket works on a real MinIO, after a stolen key has destroyed it all."""

import datetime
import os
import re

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
    def connect(name: str = "rclone.conf") -> rclone.Remote:
        text, ca = (store.folder / name).read_text(), store.authority.pem.read_text()
        made = settings.from_config("store:my-bucket/etcd", text, ca=ca)
        return parts.with_passphrase(rclone.Remote(made), passphrase)

    def restore(remote: rclone.Remote, name: str) -> int:
        chosen = Choice(selection.RemoteState.READY, remote.settings)
        sources = RestoreSources(Backups(site.node, chosen, archive_site.FOLDER))
        detail, why = sources.find_recovery_source()
        assert detail, why
        return snapshot.verify(
            fetch.fetch(detail, tmp_path / name, remote, keys=site.keys).path
        ).revision

    lock, _, search, recover, _, put_back = (
        block.replace("production", archive_site.FOLDER)
        for block in minio.read_blocks("how-to/protect-backups.md", "bash")
    )
    store.run(lock)
    config = store.folder / "rclone.conf"
    config.write_text(store.create_key("unit"))
    assert connect().check() == ""
    (tmp_path / "large").write_bytes(os.urandom(33 << 20))  # This takes a multipart upload.
    connect().child(archive_site.FOLDER).put(tmp_path / "large", "large")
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

    counts = re.findall(r"\d+ (\S+Z) (DEL|PUT)", store.run(search, TZ="Asia/Tokyo"))
    assert {kind for _, kind in counts} == {"DEL", "PUT"}
    minutes = (datetime.datetime.fromisoformat(minute) for minute, _ in counts)
    assert abs(min(minutes) - datetime.datetime.fromisoformat(before)).total_seconds() < 180

    store.run(recover.splitlines()[0], before=before)
    assert restore(connect("past.conf"), "past") == revision
    assert follow(connect("past.conf"), site.keys, tmp_path / "standby") == revision
    with pytest.raises(RemoteError, match="sets version_at") as caught:
        connect("past.conf").check()
    assert not caught.value.transient

    store.run(put_back * 2, before=before)
    assert restore(connect(), "present") == revision
    assert connect().child(archive_site.FOLDER).find("large").size == 33 << 20
    assert connect().check() == ""
