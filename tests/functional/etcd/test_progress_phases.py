"""Operations on a real etcd report their phases, with the amounts done."""

import contextlib

import pytest

import progress
from backup import verify
from commands.backups import diff_backup, snapshot
from etcd.datadir.root import DataRoot
from support import fake_host


@pytest.fixture
def finished(monkeypatch) -> dict[str, progress.PhaseReport]:
    """Return the last progress report of each phase, taken when the phase ends."""
    found: dict[str, progress.PhaseReport] = {}

    @contextlib.contextmanager
    def relay(source):
        yield
        report = source()
        found[report.phase] = report

    monkeypatch.setattr(progress, "relay", relay)
    return found


@pytest.mark.slow
def test_snapshot_verify_and_diff_report_progress(cluster, finished, tmp_path):
    client = cluster.bootstrap(1).client()
    for number in range(100):
        client.put(f"/app/{number}", b"x" * 20_000)
    client.put("/other", "v")
    root = DataRoot(tmp_path / "root")
    saved = snapshot.save_snapshot(cluster.client, root, str(tmp_path / "saved"))
    assert finished["Saving the snapshot"].total > 0 and "Checking every page" in finished

    verify.verify_snapshot(saved.path, tmp_path / "verified")
    assert finished["Restoring into a temporary etcd"].fraction > 0.95
    assert {"Starting the temporary etcd", "Comparing hashes"} <= finished.keys()

    with cluster.client() as client:
        host = fake_host.create(client, root=DataRoot(tmp_path))
        diff_backup.diff_backup(host, "/app/", 1, str(saved.path), "")
    assert finished["Copying the snapshot"].done == saved.size
    assert finished["Comparing keys"].total == 100
    assert finished["Comparing keys"].fraction > 0.95
