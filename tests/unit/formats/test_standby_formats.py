"""A standby and its primary must keep the files and records that a released commit wrote.

`tests/unit/hook/test_standby_updates.py` reads d2d8de25's export, notice and promotion order.
"""

from __future__ import annotations

import json
import pathlib
import shutil

import msgspec

from backup.standby import credentials, updates
from backup.standby import status as standby_status
from backup.standby.documents import Documents
from backup.standby.mirror import Mirror, is_needed
from cluster.model.mode import Stage
from hook.standby import export, export_updates
from support import memory_store
from unit.formats.stored_samples import (
    assert_kept,
    keys_beside,
    load,
    migrate,
    samples,
)

EXPORT = pathlib.Path(__file__).parents[1] / "hook" / "standby_samples" / "export.txt"


@samples("standby-status.json")
def test_stored_standby_status_is_read_back(path):
    assert_kept(path.read_text(), standby_status.FILE.at(path).load().to_json())


@samples("standby-primary.json")
def test_stored_primary_is_read_back(path):
    primary = credentials.parse(path.read_text())
    assert_kept(path.read_text(), primary.to_json())
    assert primary.keys == keys_beside(path)


@samples("standby-primary.json")
def test_standby_without_mode_file_keeps_its_role(path, tmp_path, monkeypatch):
    shutil.copy(path, tmp_path / "standby.json")
    config = load(path.with_name("keeper.json")) | {"takeover": False}
    (tmp_path / "keeper.json").write_text(json.dumps(config))
    assert migrate(monkeypatch, tmp_path).mode.stage is Stage.STANDBY


@samples("standby")
def test_stored_mirror_is_read_back(path):
    point = Mirror(path.parent).point()
    assert point is not None
    (manifest,) = path.glob("*.json")
    assert_kept(load(manifest), json.loads(point.base.to_json()))
    (segment,) = point.segments
    assert (point.revision, point.archived_until) == (79, 1_790_000_001.5)
    assert segment.matches(path / segment.name)
    assert segment.is_authentic(keys_beside(path))
    assert is_needed(segment, point.base)


@samples("standby")
def test_stored_mirror_yields_its_snapshot(path, tmp_path):
    """The snapshot is a placeholder that no segment can be replayed onto, so copy no segments."""
    shutil.copytree(path, tmp_path / path.name, ignore=shutil.ignore_patterns("*.seg"))
    assert Mirror(tmp_path).build(tmp_path / "built")[0].revision == 77
    assert (tmp_path / "built").read_bytes() == b"PLACEHOLDER\n"


@samples("update.bin")
def test_stored_update_applies_to_stored_export(path):
    first = export.Export.from_text(path.with_name("export.txt").read_text())
    update = updates.parse(updates.MIRRORED_FILE.beside(path).load(), first.keys)
    merged = export_updates.apply_update(first, update)
    found = msgspec.to_builtins({"export": first, "update": update, "merged": merged})
    assert_kept(load(path.with_name("update.json")), found)
    assert merged.fingerprint == update.export


@samples("primary.json", "promoted.json")
def test_stored_signed_document_is_read_back(path):
    remote = memory_store.Store()
    remote.put_bytes(f"prod/standby/{path.name}", path.read_bytes())
    documents = Documents(remote, "prod", keys_beside(path))
    found = documents.read_notice() or documents.read_promotion()
    stored = {k: v for k, v in load(path).items() if not k.startswith(("hmac_", "format"))}
    assert_kept(stored, msgspec.to_builtins(found))
