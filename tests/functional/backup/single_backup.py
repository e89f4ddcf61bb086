"""Take one backup of a real etcd, without a keeper."""

import pathlib

from backup import create, worker
from backup.catalog.manifest import Manifest
from backup.catalog.repository import Catalog
from backup.restore import fetch
from cluster.model.generation import RemoteBackup

ABOUT = create.Origin("etcd/0", pathlib.Path("/nonexistent"), highest_revision=10**9)
FOLDER = "model-01234567/etcd"


def reach(etcd, *endpoints: str) -> worker.Cluster:
    return worker.Cluster(endpoints, etcd.endpoint, etcd.config.server_tls)


def take(etcd, remote, tmp_path, **options) -> Manifest:
    with etcd.client() as client:
        return create.create_backup(
            client,
            reach(etcd, etcd.endpoint),
            Catalog(remote, FOLDER),
            tmp_path / "work",
            ABOUT,
            lock=tmp_path / "lock",
            **options,
        )


def stored(manifest: Manifest) -> RemoteBackup:
    return fetch.source_of(FOLDER, manifest)
