"""Every test here runs once for each etcd that was found; `make test` uses only the newest."""

import pathlib

import etcd_cluster
import pytest

from etcd.server import service
from functional import minors
from machine import processes


def _found() -> dict[str, pathlib.Path]:
    """Return the directory of each requested etcd version, or else of each available one."""
    available = [minors.BUILD / f"etcd-{name}" for name in ("3.4", "3.5", "bundled")]
    found: dict[str, pathlib.Path] = {}
    for folder in minors.ASKED or available:
        if (folder / "etcd").exists():
            version = service.version(folder / "etcd")
            found.setdefault(".".join(str(part) for part in version), folder)
    return found


FOUND = _found()
NEWEST = max(FOUND, key=lambda version: service.version(FOUND[version] / "etcd"), default="")
VERSIONS = [
    pytest.param(version, marks=() if version == NEWEST else pytest.mark.slow) for version in FOUND
]


@pytest.fixture(scope="module", params=VERSIONS or [pytest.param("", marks=pytest.mark.skip)])
def etcd(request):
    """Yield the directory of the etcd under test, which the code takes for the installed one."""
    before = service.INSTALLED
    service.INSTALLED = FOUND[request.param]
    yield FOUND[request.param]
    service.INSTALLED = before


@pytest.fixture(autouse=True)
def worker(monkeypatch):
    """Run temporary etcd servers as an unprivileged user, as on a unit."""
    monkeypatch.setattr(processes, "WORKER", "nobody")


@pytest.fixture
def cluster(etcd, tmp_path):
    """Yield a cluster without members. Its processes and clients are closed after the test."""
    made = etcd_cluster.Cluster(tmp_path)
    yield made
    made.close()
