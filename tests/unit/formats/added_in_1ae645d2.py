"""Write the samples of the records that 1ae645d2 changed. `write_samples.py` calls this module.

It needs rclone on the PATH, and a Python that has `os.memfd_create`.
"""

from __future__ import annotations

import hashlib
import os
import pathlib
import shutil

from sample_tools import BACKUP_ID, CLUSTER_ID, MANIFEST, NOW, filled, load, save

HERE = pathlib.Path()
PASSPHRASE = "placeholder passphrase"
SNAPSHOT = b"placeholder snapshot"


def save_files(work: pathlib.Path) -> None:
    """Save the keeper's merged files, a folder's documents, and an encrypted folder."""
    signing = load("backup.catalog.signing")
    keys = signing.Keys((signing.Key("0a1b2c3d", "01" * 32, NOW),))
    save("backup-keys.json", keys.to_json())
    owners = load("backup.catalog.owner")
    retention = owners.RetentionOptions("last=30", 86400.0)
    earlier = (filled(owners.EarlierCluster, id="1a2b", backups="last=9"),)
    clusters = (f"{CLUSTER_ID:x}", "1a2b")
    owner = filled(owners.FolderOwner, clusters=clusters, retention=retention, earlier=earlier)
    save("owner.json", owner.to_json())
    last_write = load("etcd.client.responses").LastWrite(key=b"/app/key".hex(), digest="0a1b")
    stored = {"stored_size": len(SNAPSHOT), "stored_sha256": hashlib.sha256(SNAPSHOT).hexdigest()}
    manifest = filled(
        load("backup.catalog.manifest").Manifest, **MANIFEST | stored, last_write=last_write
    )
    save("manifest.json", manifest.to_json(keys, NOW))

    keeper_files = load("backup.keeper_files")
    keeper_files.INPUTS.at(HERE / "keeper-inputs.json").write(filled(keeper_files.Inputs))
    for name, module, kind in (
        ("status", "backup.keeper_status", "Status"),
        ("archive", "backup.archiver_status", "ArchiverStatus"),
    ):
        found = load(module)
        found.FILE.at(HERE / f"{name}.json").write(filled(getattr(found, kind)))

    load("machine.processes").PATH = os.environ["PATH"]
    structs = load("msgspec.structs")
    settings = structs.replace(
        load("backup.remote.settings").from_config(str(work), ""),
        passphrases=load("backup.remote.encryption").read_secret({"passphrase": PASSPHRASE}),
    )
    catalog = load("backup.catalog.repository").Catalog(
        load("backup.remote.rclone").Remote(settings), "here", keys=keys
    )
    (snapshot := work / "snapshot").write_bytes(SNAPSHOT)
    catalog.publish(structs.replace(manifest, verified_at=None), snapshot)
    catalog.write_owner(owner)
    catalog.write_deletions(owners.Deletions((BACKUP_ID.replace("r77", "r70"),), NOW))
    catalog._overwrite = lambda *_: False  # as on a store that forbids overwriting
    catalog.update_manifest(manifest)
    shutil.copytree(work / "here", HERE / "encrypted" / "here")

    settings = structs.replace(settings, path="/srv/backups")
    secrets = keeper_files.Secrets(remote=settings, copy=settings, keys=keys)
    keeper_files.SECRETS.at(HERE / "keeper-secrets.json").write(secrets)
