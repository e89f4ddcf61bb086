"""An export and the primary's newest update together give the primary's current state.

`standby_samples` holds an export, a notice and a promotion order that d2d8de25 wrote.
"""

from __future__ import annotations

import pathlib
import secrets
import time

import pytest

from backup.catalog import signing
from backup.catalog.signing import Keys
from backup.standby import updates
from backup.standby.documents import Documents, Notice
from cluster.model.role_record import Order
from cluster.model.rotation_record import RotationStage
from hook.access import record
from hook.certificates import old_ca, operator_clients
from hook.standby import adoption, export_updates
from hook.standby import export as exports
from hook.standby.export import Export
from support import memory_store, standby_app
from support.any_record import replace
from tls.ca import CA

DAY = 86400.0
SAMPLES = pathlib.Path(__file__).with_name("standby_samples")
RELEASED = Export.from_text((SAMPLES / "export.txt").read_text())


@pytest.fixture
def primary(tmp_path) -> standby_app.Application:
    return standby_app.Application(tmp_path / "primary")


def aged(keys: Keys, years: int) -> Keys:
    for _ in range(years):
        keys = keys.rotated(keys.keys[0].made_at + signing.ROTATION_AGE)
    return keys


def released_documents(keys: Keys) -> Documents:
    store = memory_store.Store()
    for path in SAMPLES.glob("*.json"):
        store.put_bytes(f"{RELEASED.folder}/standby/{path.name}", path.read_bytes())
    return Documents(store, RELEASED.folder, keys)


def test_released_export_matches_released_notice():
    notice = released_documents(RELEASED.keys).read_notice()
    assert notice == Notice(RELEASED.fingerprint, "token", 7)
    assert not RELEASED.primary.needs_export(notice) and not RELEASED.primary.lacks_update(notice)
    assert RELEASED.primary.needs_export(Notice("changed"))
    assert replace(RELEASED, sequence=5).fingerprint == notice.export


def test_released_export_reads_updates_after_twenty_years():
    keys = aged(RELEASED.keys, 20)
    current = replace(RELEASED, keys=keys, revoked="a1:4000000000", sequence=9)
    merged = export_updates.apply_update(
        RELEASED, updates.parse(export_updates.to_update(current).to_bytes(), RELEASED.keys)
    )
    assert merged == replace(current, revoked="a1:4000000000 b2:4000000000")
    assert released_documents(keys).read_promotion().application == "standby"


def test_primary_without_updates_is_announced_30_days_ahead():
    due = RELEASED.keys.keys[0].made_at + signing.ROTATION_AGE
    assert not RELEASED.primary.key_warning(due - 60 * DAY)
    assert "juju refresh" in RELEASED.primary.key_warning(due - 30 * DAY)
    assert not replace(RELEASED, sequence=1).primary.key_warning(due)


def test_promotion_order_verifies_with_keys_of_any_age():
    first = Keys().rotated(1.0)
    holders = (first, middle := aged(first, 3), aged(middle, 20))
    store, order = memory_store.Store(), Order("standby", "far", 1.0)
    for writer in holders:
        Documents(store, "here", writer).write_promotion(order)
        assert [Documents(store, "here", keys).read_promotion() for keys in holders] == [order] * 3


def test_update_brings_the_current_state(primary):
    primary.issue("early")
    export = primary.export()
    assert primary.current() == export
    primary.issue("late")
    primary.revoke("early")
    record.write_passwords(primary.peers, {"web": "PASSWORD"})
    assert primary.current().sequence > export.sequence
    assert export_updates.apply_update(export, primary.update()) == primary.current()


def test_older_update_changes_nothing(primary):
    primary.issue("early")
    old = primary.update()
    primary.revoke("early")
    primary.issue("late")
    export = primary.export()
    assert export_updates.apply_update(export, old) == export
    assert export.primary.updated(old) == export.primary


def test_signing_keys_reveal_no_private_key_or_password(primary):
    primary.finish_takeover(CA.create("old"))
    record.write_passwords(primary.peers, {"web": "PASSWORD"})
    update = primary.update()
    first = update.keys.keys[-1].value
    assert first.encode() not in update.to_bytes()
    opened = updates.decrypt(first, update.to_bytes())
    assert b"PRIVATE" not in opened and b"PASSWORD" not in opened
    assert updates.decrypt(first, update.clients) is None


def test_damaged_or_foreign_update_is_ignored(primary):
    update = primary.update()
    data = update.to_bytes()
    for damaged in (b"", data[:20], data[:-1], data[:50] + bytes([data[50] ^ 1]) + data[51:]):
        assert updates.parse(damaged, update.keys) is None
    assert updates.parse(data, RELEASED.keys) is None


def test_new_ca_key_needs_exactly_one_new_export(primary):
    primary.issue("early")
    before = primary.export()
    primary.peers.rotate("client")
    during, serial = primary.export(), primary.revoke("early")
    opened = updates.decrypt(before.client_ca["client-ca-key"], primary.update().clients)
    assert b"PRIVATE" not in opened
    for stage in RotationStage:
        primary.peers.rotate("client", stage)
        update = primary.update()
        assert before.primary.updated(update).needs_export(None)
        stale = export_updates.apply_update(before, update)
        assert stale.client_ca == before.client_ca and serial in stale.revoked
        assert not during.primary.updated(update).needs_export(None)
        assert export_updates.apply_update(during, update) == primary.current()
    assert not primary.peers.rotations()


def test_largest_export_fits_in_a_juju_secret(primary):
    for years in (9, 18, 27):
        renewed = primary.peers.authorities().renewed(time.time() + years * 365 * DAY)
        primary.peers.replace_authorities(renewed)
    primary.peers.rotate("client")
    primary.finish_takeover(CA.create("old"))
    serials = {f"1{secrets.token_hex(19)}": 4_000_000_000 for _ in range(2000)}
    operator_clients.add_revoked_serials(primary.node.peers, serials)
    record.write_passwords(primary.peers, {f"u{n}": secrets.token_hex() for n in range(500)})
    current = primary.current()
    current = replace(current, keys=aged(current.keys, 20))
    export, update = current.bounded(), export_updates.to_update(current)
    assert len(export.to_text()) <= exports.MAX_LENGTH
    assert export.primary.lacks_update(None)
    assert not export.primary.updated(update).lacks_update(None)
    assert export_updates.apply_update(export, update) == current


def test_old_ca_is_inherited_until_it_is_dropped(primary, tmp_path):
    old, standby = CA.create("old"), standby_app.Application(tmp_path / "standby", "standby")
    primary.finish_takeover(old)
    export = primary.export()
    adoption.adopt(standby.node, export, ())
    assert standby.export().old_ca == {"ca-cert": old.cert.decode(), "ca-key": old.key.decode()}
    assert not old_ca.read(standby.model, standby.node).peer_ca and not export.warnings

    primary.node.options = {}
    assert export_updates.apply_update(export, primary.update()).warnings
    old_ca.forget(primary.node)
    adoption.adopt(standby.node, export_updates.apply_update(export, primary.update()), ())
    assert standby.peers.old_cas() == (b"", b"")
    assert all(old.key.decode() not in each.values() for each in standby.secrets.values())


def test_number_from_a_fast_clock_does_not_freeze_updates(primary):
    current = primary.update()
    ahead = replace(current, sequence=current.sequence + 10**6)
    assert updates.supersedes(current, ahead)
    assert not updates.supersedes(replace(ahead, sequence=ahead.sequence - 1), ahead)
