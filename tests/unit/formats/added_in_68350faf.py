"""Write the samples of the formats that 68350faf added. `write_samples.py` calls this module."""

from __future__ import annotations

import dataclasses
import pathlib
from typing import Any

import added_in_6d034506
from sample_tools import MANIFEST, NOW, filled, load, save

HERE = pathlib.Path()


def publish(peers: Any, work: pathlib.Path) -> None:
    """Add the keys and secrets that are newer than d4dee071 to the peer relation."""
    added_in_6d034506.publish(peers)
    manifest = filled(load("backup.catalog.manifest").Manifest, **MANIFEST)
    size = (work / "packed").write_text("PLACEHOLDER\n")
    local = dataclasses.replace(manifest, stored_size=size)
    load("backup.local.store").LocalStore(work).add(local, work / "packed")
    text = load("backup.local.catalog").LocalCatalog("etcd/0", work).to_json()
    key = load("hook.backups.snapshot_sharing")._KEY
    peers.set_extra(key, text.replace(str(work), "/var/lib/etcd"))


def save_files() -> None:
    """Save the results of comparisons, the mark of an unchecked copy, and a planned restore."""
    text = (HERE / "manifest.json").read_text()
    manifest = load("backup.catalog.manifest").Manifest.from_json(text)
    load("keeper.backups.shared_checks").write(HERE / "status.json", [(manifest, NOW)])
    reports = load("etcd.faults.check_reports")
    reports.FILE = HERE / reports.FILE.name
    reports.write(filled(reports.Report))
    root = load("etcd.datadir.root").DataRoot(HERE)
    root.current.mkdir()
    root.set_unchecked_copy(True)
    save_planned_restore()


def save_planned_restore() -> None:
    """Save the generation record of a restore that replays the sample segment."""
    archive, generation = load("backup.pitr.archive"), load("cluster.model.generation")
    segments = [archive.Segment.parse((HERE / "segment-name.txt").read_text())]
    detail = filled(
        generation.PointInTime,
        revision=79,
        segments=archive.chain_digest(segments),
        segment_set=load("backup.pitr.segment_set").checksum(segments),
    )
    record = generation.Generation(2, "token-2", generation.Source("backup"), (), detail=detail)
    save("planned-restore.json", load("relations.peer.schema").encode_generation(record))
