"""Tests for serving a restore's file to the other units, and for when that stops."""

from __future__ import annotations

import contextlib
import types

import pytest

import errors
from backup.restore import peer_transfer
from cluster.model import generation
from cluster.model.generation import (
    Generation,
    RemoteBackup,
    SharedFile,
    SourceDetail,
)
from commands.recovery import restore, restore_source
from hook.context.local_state import LocalState
from hook.restore import propose, sharing
from support import fake_unit
from support.any_record import replace

DETAIL = SharedFile(
    unit="etcd/0",
    path="/root/file.db",
    url="https://[fd00::1]:7379/snapshot.db",
)
RECORD = Generation(
    number=2,
    token="b" * 32,
    source=generation.Source.BACKUP,
    initial_members=(),
    detail=DETAIL,
    keep="",
    skip_backup=False,
)


@pytest.fixture
def served(monkeypatch):
    """Fake the file server, which serves one file at a time."""
    held = types.SimpleNamespace(share=None)
    monkeypatch.setattr(
        peer_transfer.Share, "start", lambda self, _seconds: setattr(held, "share", self)
    )
    monkeypatch.setattr(peer_transfer.Share, "stop", lambda: setattr(held, "share", None))
    return held


def node(tmp_path, monkeypatch, proposal=None, committed=None, unit="etcd/0", began=0.0):
    """Return a unit that sees these generation records."""
    clocks = {committed.confirm_timer_key: began} if committed and began else {}
    monkeypatch.setattr(LocalState, "read_timers", lambda _: clocks)
    peers = fake_unit.Peers(unit, committed, proposal, address="fd00::1", bind="fd00::2")
    return fake_unit.create(tmp_path, peers)


def test_file_is_served_at_proposed_url(served, tmp_path, monkeypatch):
    sharing.start_share(node(tmp_path, monkeypatch), RECORD)
    assert served.share.url == DETAIL.url
    assert served.share.bind == "fd00::2"
    assert str(served.share.file) == "/root/file.db"


def test_remote_backup_is_not_served(served, tmp_path, monkeypatch):
    backup = replace(RECORD, detail=RemoteBackup())
    sharing.start_share(node(tmp_path, monkeypatch), backup)
    assert served.share is None


LONG_AGO = 1.0
ROLLED_BACK = replace(RECORD, detail=SourceDetail())
CONFIRMED = replace(RECORD, confirmed=True)


@pytest.mark.parametrize(
    ("records", "kept"),
    [
        ({"proposal": RECORD}, True),
        ({"committed": RECORD}, True),
        ({}, False),  # withdrawn
        ({"committed": CONFIRMED}, False),
        ({"committed": RECORD, "began": LONG_AGO}, False),  # timed out
        (
            {"committed": replace(RECORD, detail=SourceDetail())},
            False,
        ),  # rolled back
        ({"proposal": RECORD, "unit": "etcd/1"}, False),  # another unit serves the file
        (
            {"proposal": RECORD, "committed": CONFIRMED},
            True,
        ),  # a new restore after a confirmed one
    ],
)
def test_file_is_served_only_while_needed(served, tmp_path, monkeypatch, records, kept):
    served.share = "some file"
    sharing.stop_share_if_unused(node(tmp_path, monkeypatch, **records))
    assert (served.share is not None) is kept


def test_rejected_second_restore_keeps_serving_file_of_first_restore(served, monkeypatch):
    served.share = "of the first"

    def refuse(*_, **__):
        raise errors.DataError("a restore is under way already")

    source = contextlib.nullcontext(restore_source.RestoreSource(DETAIL, ()))
    monkeypatch.setattr(restore_source, "open_source", lambda *_: source)
    monkeypatch.setattr(restore, "_apply_authentication", lambda _, found: found)
    monkeypatch.setattr(propose, "build_proposal", refuse)
    charm = types.SimpleNamespace(
        build_node=types.SimpleNamespace,
        peers=types.SimpleNamespace(
            is_leader=lambda: True, tracking_leadership=contextlib.nullcontext
        ),
    )
    params = {"path": "/x", "target": "", "skip-backup": False, "allow-missing-hash": False}
    with pytest.raises(errors.DataError, match="under way"):
        restore.run(charm, params)
    assert served.share == "of the first"
