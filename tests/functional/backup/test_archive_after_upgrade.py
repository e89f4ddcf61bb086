"""The bundled etcd verifies and restores an archive that a distribution's etcd wrote."""

import contextlib

import archive_site
import pytest

from backup import verify
from functional import minors
from hook.backups.sources import RestoreSources
from keeper.backups import verifier

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("minor", ["3.4", "3.5"])
def test_point_in_time_is_restored(minor: str, tmp_path, authority, s3, monkeypatch):
    if not (minors.BUILD / f"etcd-{minor}" / "etcd").exists():
        pytest.skip(f"the distribution has no etcd {minor}")
    minors.install(monkeypatch, minors.BUILD / f"etcd-{minor}")
    with contextlib.closing(archive_site.Site(tmp_path, authority, s3)) as site:
        site.online.put("key", "in the backup")
        base = site.back_up()
        site.start_archiver(base)
        site.online.put("key", "in the archive")
        revision = site.online.revision()
        site.online.delete("key")
        site.wait_archived(revision + 1)

        minors.install(monkeypatch, minors.BUILD / "etcd-bundled")
        assert verifier.verify_backup(site.config, site.catalog, base).verified_at
        rebuilt = site.snapshot_of(RestoreSources(site.backups).select(revision=revision).detail)
        with verify.serve_snapshot(rebuilt, tmp_path / "served") as client:
            found = client.get("key")
            assert found and found.value == b"in the archive"
