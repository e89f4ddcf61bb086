"""Write the samples of the records that f747e0ea changed. `write_samples.py` calls this module."""

from __future__ import annotations

import pathlib

from sample_tools import CLUSTER_ID, MANIFEST, NOW, filled, load, save

HERE = pathlib.Path()


def save_files(_work: pathlib.Path) -> None:
    """Save an owner with clusters, a manifest with a damage mark, and the keeper's files."""
    signing = load("backup.catalog.signing")
    keys = signing.Keys((signing.Key("0a1b2c3d", "01" * 32, NOW),))
    save("backup-keys.json", keys.to_json())
    clusters = (f"{CLUSTER_ID:x}", "1a2b")
    owner = filled(load("backup.catalog.owner").FolderOwner, clusters=clusters)
    save("owner.json", owner.to_json())
    module = load("backup.catalog.manifest")
    last_write = load("etcd.client.responses").LastWrite(key=b"/app/key".hex(), digest="0a1b")
    manifest = filled(module.Manifest, **MANIFEST, last_write=last_write)
    save("manifest.json", manifest.to_json(keys, NOW))

    for name, module, file, kind in (
        ("keeper", "backup.keeper_files", "CONFIG", "Config"),
        ("status", "backup.keeper_status", "FILE", "Status"),
        ("archive", "backup.archiver_status", "FILE", "ArchiverStatus"),
        ("maintenance-instructions", "keeper.maintenance.store", "INSTRUCTIONS", "Instructions"),
        ("maintenance-report", "keeper.maintenance.store", "REPORT", "MaintenanceReport"),
    ):
        found = load(module)
        getattr(found, file).at(HERE / f"{name}.json").write(filled(getattr(found, kind)))
