"""A backup from a newer minor version, after a downgrade or on a standby that is behind."""

import contextlib

import etcd_cluster
import pytest
import releases

from backup import verify
from functional import minors

pytestmark = pytest.mark.slow


def install(monkeypatch, minor):
    folder = minors.BUILD / "etcd-releases" / releases.pinned(minor)
    if not folder.exists():
        pytest.skip("needs the releases that `make releases` builds")
    minors.install(monkeypatch, folder)


def take_snapshot(folder):
    with contextlib.closing(etcd_cluster.Cluster(folder)) as cluster:
        (node,) = cluster.bootstrap(1).nodes
        online = cluster.client()
        online.put("key", "value")
        return online.snapshot(folder / "taken.db", node.client_url).path


def test_backup_that_etcd_cannot_read_is_not_called_damaged(monkeypatch, tmp_path):
    install(monkeypatch, "3.7")
    taken = take_snapshot(tmp_path)

    install(monkeypatch, "3.6")
    with pytest.raises(verify.InconclusiveError, match=r"from etcd 3\.7.* installed etcd 3\.6"):
        verify.verify_snapshot(taken, tmp_path / "verify")

    install(monkeypatch, "3.7")
    assert verify.verify_snapshot(taken, tmp_path / "verify").keys == 1


def test_backup_that_etcd_can_read_is_verified(monkeypatch, tmp_path):
    """etcd 3.5 does not check the storage version, so a standby on 3.5 keeps following."""
    install(monkeypatch, "3.6")
    taken = take_snapshot(tmp_path)

    install(monkeypatch, "3.5")
    assert verify.verify_snapshot(taken, tmp_path / "verify").keys == 1
