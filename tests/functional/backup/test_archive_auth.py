"""Point-in-time restores and automatic recovery keep authentication, users and roles."""

import time
from typing import TYPE_CHECKING

import archive_site
import pytest

import errors
from etcd.changelog import auth
from etcd.client.api import Client
from etcd.offline import snapshot
from etcd.server import service, temporary
from etcd.storage import bbolt
from functional import minors
from hook.backups.sources import RestoreSources

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator


@pytest.fixture(params=minors.ASKED or None, ids=lambda folder: folder.name)
def site(request, tmp_path, authority, local, monkeypatch) -> Iterator[archive_site.Site]:
    minors.install(monkeypatch, getattr(request, "param", service.INSTALLED))
    made = archive_site.Site(tmp_path, authority, local)
    made.online.put("/first", "x")
    yield made
    made.close()


def add_root(site: archive_site.Site) -> None:
    site.etcdctl("user", "add", "root:secret")
    site.etcdctl("user", "grant-role", "root", "root")


def stored_auth(path: pathlib.Path) -> tuple[bool, list[bytes]]:
    """Return whether a snapshot has authentication enabled, and its users."""
    with bbolt.File(path) as file:
        users = [name for name, _ in file.items(file.bucket(b"authUsers"))]
    return snapshot.verify(path).auth_enabled, users


def test_client_reports_auth_changes(site):
    add_root(site)
    with bbolt.File(site.online.snapshot(site.folder / "off.db").path) as file:
        off = auth.read_state(file)
    assert site.online.auth_enabled() is False and not auth.differs(site.online, off)

    site.etcdctl("auth", "enable")
    on = off._replace(enabled=True)
    assert site.online.auth_enabled() is True
    assert auth.differs(site.online, off) and not auth.differs(site.online, on)

    site.etcdctl("user", "add", "alice:secret")
    assert auth.differs(site.online, on)


@pytest.mark.slow
def test_restore_to_revision_keeps_auth_enabled(site):
    add_root(site)
    site.start_archiver(site.back_up(verified=True))
    site.etcdctl("auth", "enable")
    revision = site.online.put("/secret", "x")
    site.wait_archived(revision)

    explicit = RestoreSources(site.backups).select(revision=revision).detail
    automatic, _ = RestoreSources(site.backups).find_recovery_source()
    latest = RestoreSources(site.backups).select(time="latest").detail

    for detail in (explicit, automatic, latest):
        assert detail.revision == revision
        assert stored_auth(site.snapshot_of(detail)) == (True, [b"root"])
        assert "authentication" in detail.extra_state
    assert site.wait_for(lambda status: status.wanted), "the archiver must request a new backup"


@pytest.mark.slow
def test_recovery_from_backup_without_users_admits_only_root(site, authority, tmp_path):
    site.start_archiver(site.back_up(verified=True))
    add_root(site)
    site.etcdctl("auth", "enable")
    site.wait_archived(site.online.put("/secret", "x"))
    path = site.snapshot_of(RestoreSources(site.backups).find_recovery_source()[0])

    (place := tmp_path / "restored").mkdir()
    config = temporary.make_config(
        "restored", place, site.member.config.server_tls, token="restored"
    )
    peer = config.advertise_peer_urls[0]
    snapshot.restore(path, config.data_dir, "restored", f"restored={peer}", "restored", peer)
    member = temporary.start(config)
    try:
        with member.client(timeout=30.0) as root:
            member.await_healthy(root, lambda: None)
            assert root.auth_enabled() and root.get("/secret").value == b"x"
            assert root.snapshot(place / "next.db").size, "root must keep its administrator rights"
        other = Client([member.endpoint], authority.issue("app"), 30.0)
        with other, pytest.raises(errors.RefusedError):
            other.get("/secret")
    finally:
        member.stop()


@pytest.mark.slow
def test_recovery_without_archive_takes_auth_state_from_newer_unverified_backup(site):
    add_root(site)
    verified = site.back_up(verified=True)
    assert (
        stored_auth(site.snapshot_of(RestoreSources(site.backups).find_recovery_source()[0]))[0]
        is False
    )

    site.etcdctl("auth", "enable")
    newer = site.back_up()
    detail, _ = RestoreSources(site.backups).find_recovery_source()

    assert detail.id == newer.id != verified.id
    assert stored_auth(site.snapshot_of(detail)) == (True, [b"root"])


@pytest.mark.slow
def test_restore_includes_user_deleted_after_the_recovery_point(site):
    site.etcdctl("user", "add", "alice:secret")
    site.start_archiver(site.back_up(), interval=8.0)
    # A large value makes it cheaper to rebuild from the later backup.
    revision = site.online.put("/key", "x" * 100_000)
    site.etcdctl("user", "delete", "alice")
    later = site.online.put("/later", "x")
    site.wait_archived(later)
    site.back_up()

    detail = RestoreSources(site.backups).select(revision=revision).detail

    assert stored_auth(site.snapshot_of(detail)) == (False, [b"alice"])


@pytest.mark.slow
def test_error_for_time_after_archive_end_names_last_revision(site):
    site.start_archiver(site.back_up())
    last = [site.online.put("/key", "x") for _ in range(5)][-1]
    site.wait_archived(last)
    site.archiving.close()
    time.sleep(1.0)

    with pytest.raises(errors.BackupError, match=f"pass revision {last} "):
        RestoreSources(site.backups).select(time="0s")
