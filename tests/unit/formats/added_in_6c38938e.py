"""Write the samples of the formats that 6c38938e added. `write_samples.py` calls this module."""

from __future__ import annotations

import dataclasses
import json
import pathlib
import types
from typing import Any

import added_in_d2d8de25
import msgspec
from sample_tools import KEY, filled, load, save

HERE = pathlib.Path()


def publish(peers: Any) -> None:
    """Add the keys and secrets that are newer than d4dee071 to the peer relation."""
    added_in_d2d8de25.publish(peers)
    peers.set_role_record(filled(load("cluster.model.role_record").RoleRecord))
    peers.set_state(load("hook.backups.manager").SEQUENCE_KEY, "1790000000")
    inherited = {"ca-cert": peers.old_cas()[0].decode(), "ca-key": KEY.decode()}
    peers.set_secret(load("hook.certificates.old_ca")._INHERITED, inherited)


def save_files() -> None:
    """Save the new files and records. The samples of d2d8de25's formats must exist already."""
    keys = load("backup.catalog.signing").Keys.from_json((HERE / "backup-keys.json").read_text())
    save_mode()
    save_archive_files(keys)
    save_update(keys)
    save_documents(keys)
    deadline = load("tls.deadline")
    deadline.write(HERE / load("backup.keeper_files").DEADLINES.name, [filled(deadline.Deadline)])


def save_mode() -> None:
    """Save the mode file, and every stage and operation that it can name."""
    mode, keeper_files = load("cluster.model.mode"), load("backup.keeper_files")
    keeper_files.MODE = HERE / keeper_files.MODE.name
    record = filled(load("cluster.model.role_record").RoleRecord)
    load("keeper.mode_file").write(filled(mode.Mode), record)
    enums = {kind.__name__: [each.value for each in kind] for kind in (mode.Stage, mode.Operation)}
    save("enums.json", json.loads((HERE / "enums.json").read_text()) | enums)


def save_archive_files(keys: Any) -> None:
    """Save the archive's index and the archiver's journal, each with one segment."""
    index, journal = load("backup.pitr.index"), load("backup.pitr.journal")
    name = (HERE / "segment-name.txt").read_text()
    segment = load("backup.pitr.archive").Segment.parse(name, 321)
    save("index.json", index.render([segment], keys).decode())
    journal.append(HERE / journal.FILE, segment)


def save_update(keys: Any) -> None:
    """Save an export, a later update, and in `update.json` the plain content of both."""
    kind, to_text = load("hook.standby.export").Export, load("tls.revocation").to_text
    client_ca = {"client-ca-cert": (HERE / "ca.pem").read_text(), "client-ca-key": KEY.decode()}
    given = {"folder": "prod", "keys": keys, "client_ca": client_ca}
    revoked = {"3c": 4_000_000_003}
    first = filled(kind, **given, revoked=to_text(revoked))
    later = filled(kind, **given, revoked=to_text(revoked | {"4d": 4_000_000_004}))
    later = dataclasses.replace(later, partial=False)
    update = load("hook.standby.export").to_update(later)
    save("export.txt", first.to_text())
    (HERE / load("backup.standby.updates").FILE).write_bytes(update.to_bytes())
    plain = msgspec.to_builtins({"export": first, "update": update, "merged": later})
    del plain["update"]["clients"]
    save("update.json", plain)


def save_documents(keys: Any) -> None:
    """Save a primary's signed notice and a standby's signed order."""
    module = load("backup.standby.documents")
    remote = types.SimpleNamespace(put_bytes=lambda name, data: save(name, data.decode()))
    remote.child = lambda _: remote
    documents = module.Documents(remote, "prod", keys)
    documents.write_notice(filled(module.Notice))
    documents.write_promotion(filled(module.Order))
