"""Hooks give, find and obey the order that keeps a primary and a standby from both serving."""

from __future__ import annotations

import threading
import types

import pytest

import errors
from backup.catalog.signing import Keys
from backup.standby import credentials
from backup.standby.documents import Documents
from cluster.model.role_record import Order, Promotion, RoleRecord
from cluster.modes import promotion
from etcd.server import service
from hook.standby import orders
from support import fake_unit, memory_store
from unit.hook.sample_export import EXPORT

ORDER = Order("standby", "dr", 100.0, author="ours")
RIVAL = Order("second", "dr", 90.0, author="theirs")
EXPORTED = RoleRecord(folders=(EXPORT.folder,))


@pytest.fixture
def backups(tmp_path):
    first, second = memory_store.Store(), memory_store.Store()
    second.location = "copy"
    credentials.write(EXPORT.primary)
    return types.SimpleNamespace(
        refusal="",
        keys=EXPORT.keys,
        workdir=tmp_path,
        remote=lambda: first,
        secondary_remote=lambda: second,
    )


def open_documents(store, keys=EXPORT.keys) -> Documents:
    return Documents(store, EXPORT.folder, keys)


@pytest.mark.parametrize("remote", ["remote", "secondary_remote"])
def test_only_a_signed_order_is_found_on_either_remote(backups, remote):
    store = getattr(backups, remote)()
    open_documents(store, Keys().rotated(2.0)).write_promotion(ORDER)
    assert orders.find(backups, EXPORTED) == ("", "")
    open_documents(store).write_promotion(ORDER)
    assert orders.find(backups, EXPORTED) == (promotion.label(ORDER), "")


def test_refused_remote_is_not_taken_for_one_without_an_order(backups):
    backups.refusal = "its secret cannot be read"
    assert backups.refusal in orders.find(backups, EXPORTED)[1]


def test_hanging_remote_is_not_taken_for_one_without_an_order(backups, monkeypatch):
    released = threading.Event()
    backups.remote().find = lambda _: released.wait(60) and None
    monkeypatch.setattr(orders, "LOOKUP_TIMEOUT", 0.01)
    backups.secondary_remote = lambda: None
    problem = orders.find(backups, EXPORTED)[1]
    released.set()
    assert "does not respond" in problem


@pytest.mark.parametrize("overrides", [None, RIVAL])
def test_rivals_order_is_replaced_only_if_the_operator_has_seen_it(backups, overrides):
    documents = open_documents(backups.remote())
    documents.write_promotion(RIVAL)
    own = Promotion(ORDER, required=True, overrides=overrides)
    if overrides:
        orders.give(backups, own, "standby")
    else:
        with pytest.raises(errors.EtcdError, match="another standby"):
            orders.give(backups, own, "standby")
    assert documents.read_promotion() == (ORDER if overrides else RIVAL)


def test_clients_wait_for_an_order_that_is_required(backups):
    backups.remote().frozen.append(f"{EXPORT.folder}/standby/promoted.json")
    orders.give(backups, Promotion(ORDER, required=False), "standby")
    with pytest.raises(errors.EtcdError, match="cannot be ordered to stop"):
        orders.give(backups, Promotion(ORDER, required=True), "standby")


def test_replaced_primary_stops_even_if_its_fence_cannot_be_written(tmp_path, monkeypatch):
    def fail(*_):
        raise OSError("the disk is full")

    stops = []
    monkeypatch.setattr(orders, "write_fence", fail)
    monkeypatch.setattr(service, "stop", lambda **_: stops.append(True))
    with pytest.raises(OSError, match="full"):
        orders.obey(fake_unit.create(tmp_path), types.SimpleNamespace(order="label"))
    assert stops
