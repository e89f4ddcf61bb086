"""Write the samples of the formats that d2d8de25 added. `write_samples.py` calls this module.

A standby's export, notice and promotion order are in `tests/unit/hook/standby_samples`.
"""

from __future__ import annotations

import dataclasses
import hashlib
import pathlib
import shutil
import types
import unittest.mock
from typing import Any

from sample_tools import CLIENT_URL, CLUSTER_ID, MANIFEST, NOW, filled, load, save

OPTIONS = {
    "etcd-source": "bundled",
    "extra-settings": "--max-wals=10 --enable-pprof",
    "shared-prefixes": "/locks/ /jobs/",
    "take-over": CLIENT_URL,
}
"""Values for the new options that the leader records."""


def publish(peers: Any) -> None:
    """Add the new keys and the new secret to the peer relation."""
    ca = load("tls.ca")
    peers.set_old_cas(*(ca.CA.create(f"old {domain}").cert for domain in ("client", "peer")))
    peers.follow_bundled()
    peers.set_unconfirmed_clients((7, 12))
    scrapers = (load("tls.scrapers").create(n, 365, ca.KeyType.EC) for n in ("prom-a", "prom-b"))
    peers.set_scrapers(b"".join(each.cert for each in scrapers).decode())
    # The tests replace the placeholder with the export in `standby_samples`.
    peers.set_secret(load("hook.standby.export").SECRET, {"export": "PLACEHOLDER"})
    peers.set_state(load("hook.backups.manager").EXPORT_KEY, "0a1b2c3d4e5f6a7b")

    log, repair = load("hook.context.repair_log"), load("cluster.model.repair").Repair
    log.FILE = pathlib.Path(log.FILE.name)
    load("backup.keeper_files").MAINTENANCE_REPORT = pathlib.Path("no-report.json")
    node = types.SimpleNamespace(peers=peers, unit="etcd/0")
    with unittest.mock.patch.object(peers, "units", list):
        log.update(node, filled(repair, kind="data"), filled(repair, kind="restart"))


def save_files(work: pathlib.Path) -> None:
    """Save the new files and records. The samples of d4dee071's formats must exist already."""
    save_takeovers()
    save_standby_files(work)
    save_monitoring_files()
    save("heartbeat.json", filled(load("backup.catalog.owner").Heartbeat).to_json())
    save("source", load("relations.peer.relation").BUNDLED)


def save_takeovers() -> None:
    """Save a generation record for each phase of a takeover, and for a finished takeover."""
    generation, model = load("cluster.model.generation"), load("cluster.model.generation")
    encode = load("relations.peer.schema").encode_generation
    finished = generation.Generation(1, "token-1", generation.Source.TAKEOVER, (), confirmed=True)
    records = {"finished": encode(finished)}
    endpoints = ("https://192.0.2.21:2379", "https://[2001:db8::22]:2379")
    for phase in model.Phase:
        takeover = model.Takeover(phase, CLUSTER_ID, "3.4", endpoints)
        records[phase.value] = encode(dataclasses.replace(finished, takeover=takeover))
    save("takeovers.json", records)


def save_standby_files(work: pathlib.Path) -> None:
    """Save the keeper's configuration and status, and a mirror with a backup and a segment."""
    here, follower = pathlib.Path(), load("backup.standby.follower")
    keys = load("backup.catalog.signing").Keys.from_json((here / "backup-keys.json").read_text())
    save("standby-primary.json", follower.PRIMARY.to_json(filled(follower.Primary, keys=keys)))
    save("standby-status.json", filled(load("backup.standby.status").Status).to_json())

    snapshot = b"PLACEHOLDER\n"  # The format of a snapshot is etcd's own.
    (work / "snapshot").write_bytes(snapshot)
    given = {"revision": 77, "size": len(snapshot), "sha256": hashlib.sha256(snapshot).hexdigest()}
    manifest = filled(load("backup.catalog.manifest").Manifest, **MANIFEST | given)
    mirror = load("backup.standby.mirror").Mirror(here)
    mirror.replace_backup(manifest, work / "snapshot")
    segment = load("backup.pitr.archive").Segment.parse((here / "segment-name.txt").read_text())
    mirror.add_segment(segment, pathlib.Path(shutil.copy("segment.seg", work)))
    point = mirror.point()
    assert (point.base, point.segments, point.archived_until) == (manifest, (segment,), NOW + 1.5)


def save_monitoring_files() -> None:
    """Save the keeper's reports of its failing tasks and of a slow disk."""
    keeper_files, disk_watch = load("backup.keeper_files"), load("keeper.disk_watch")
    keeper_files.TASKS = pathlib.Path(keeper_files.TASKS.name)
    with unittest.mock.patch("background.failures", lambda: {"backups": "the disk is full"}):
        load("keeper.reporting").report_failures(lambda: None)
    watch = disk_watch.DiskWatch(lambda: None, report=pathlib.Path(keeper_files.SLOW_DISK.name))
    name = disk_watch._SYNCS
    for count, fast in ((0, 0), (100, 63)):
        watch.record(f'{name}_count {count}\n{name}_bucket{{le="0.128"}} {fast}\n')
