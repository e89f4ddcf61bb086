"""The databag formats of the generation record and the restart lock."""

from __future__ import annotations

import json

import pytest

from cluster.model import generation
from cluster.model.generation import (
    Generation,
    InitialMember,
    RemoteBackup,
    SourceDetail,
    Takeover,
    TakeoverPhase,
)
from cluster.model.unit_record import RestartLock
from machine.untrusted import InputError
from relations.peer import schema
from relations.peer.schema import PeerError

RECORD = Generation(
    number=3,
    token="f00d",
    source=generation.Source.BACKUP,
    initial_members=(
        InitialMember("etcd/0", "https://198.18.0.1:2380"),
        InitialMember("etcd/2", "https://[fd00::2]:2380"),
    ),
    detail=RemoteBackup(folder="a/b", sha256="cafe", size=7, revision=9),
    keep="/srv/old",
    skip_backup=True,
    confirmed=True,
)


def test_generation_round_trip() -> None:
    assert schema.decode_generation(schema.encode_generation(RECORD)) == RECORD


def test_generation_keeps_released_format() -> None:
    stored = json.loads(schema.encode_generation(RECORD))
    assert (stored["number"], stored["source"], stored["confirmed"]) == (3, "backup", True)
    assert stored["founders"][0] == {"unit": "etcd/0", "peer_url": "https://198.18.0.1:2380"}
    assert stored["detail"] == {
        "source": "remote",
        "folder": "a/b",
        "sha256": "cafe",
        "size": "7",
        "revision": "9",
    }


@pytest.mark.parametrize("phase", ["joining", "removing", "switching", "cancelling", "cancelled"])
def test_takeover_keeps_its_format(phase: str) -> None:
    endpoints = ("https://198.18.0.1:2379", "https://[fd00::2]:2379")
    takeover = {"phase": phase, "cluster_id": 2**64 - 1, "version": "3.5", "endpoints": endpoints}
    stored = json.dumps(
        {"number": 1, "token": "f00d", "source": "takeover", "founders": [], "detail": {}}
        | {"keep": "", "skip_backup": False, "confirmed": True, "takeover": takeover},
        sort_keys=True,
    )
    record = schema.decode_generation(stored)
    assert record.takeover == Takeover(TakeoverPhase[phase.upper()], 2**64 - 1, "3.5", endpoints)
    written = json.loads(schema.encode_generation(record))
    assert written["takeover"].pop("index") == 0
    assert written == json.loads(stored)
    assert "takeover" not in schema.encode_generation(RECORD)


def test_generation_of_earlier_revision_is_read() -> None:
    stored = {
        "number": 1,
        "token": "f00d",
        "source": "backup",
        "founders": [],
        "detail": {"bump": "500", "revision": "100", "something": "else"},
    }
    found = schema.decode_generation(json.dumps(stored))
    assert found.detail == SourceDetail(revision=100)
    assert not found.confirmed


@pytest.mark.parametrize(
    ("change", "field"),
    [
        ({"number": "one"}, "number"),
        ({"number": 1e300}, "number"),
        ({"token": ""}, "token"),
        ({"token": None}, "token"),
        ({"token": "../up"}, "token"),
        ({"source": "thin air"}, "source"),
        ({"founders": [{"unit": "etcd/0"}]}, "peer_url"),
        ({"founders": [{"unit": "etcd", "peer_url": "https://198.18.0.1:2380"}]}, "unit"),
        ({"founders": 7}, "founders"),
        ({"detail": "x"}, "detail"),
        ({"detail": {"size": "many"}}, "size"),
        ({"detail": {"path": "/a\x1b[2J"}}, "path"),
        ({"confirmed": "yes"}, "confirmed"),
        ({"keep": "/a\nb"}, "keep"),
    ],
)
def test_invalid_generation_names_the_field(change: dict[str, object], field: str) -> None:
    damaged = json.dumps({**json.loads(schema.encode_generation(RECORD)), **change})
    with pytest.raises(InputError, match=f"field {field} is (missing|invalid)$"):
        schema.decode_generation(damaged)


@pytest.mark.parametrize("text", ["{", "[]", "7", ""])
def test_non_object_generation_is_rejected(text: str) -> None:
    with pytest.raises(InputError):
        schema.decode_generation(text)


def test_restart_lock_round_trip() -> None:
    lock = RestartLock("etcd/2", 7)
    assert schema.decode_restart_lock(schema.encode_restart_lock(lock)) == lock
    assert schema.decode_restart_lock(
        schema.encode_restart_lock(RestartLock("", 8))
    ) == RestartLock("", 8)
    assert schema.decode_restart_lock("") == RestartLock()


@pytest.mark.parametrize("text", ["etcd/0", "etcd/0 x", "etcd/0 -1", "\x1b 7 7"])
def test_malformed_restart_lock_is_rejected(text: str) -> None:
    with pytest.raises(PeerError, match="cannot be read"):
        schema.decode_restart_lock(text)
