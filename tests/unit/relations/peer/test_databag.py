"""The leader's record and turn, as the databag holds them."""

from __future__ import annotations

import json

import pytest

from cluster.model import generation
from cluster.model.generation import (
    Founder,
    Generation,
    RemoteBackup,
    SourceDetail,
)
from cluster.model.view import RestartLock
from machine.untrusted import InputError
from relations.peer import schema
from relations.peer.schema import PeerError

RECORD = Generation(
    number=3,
    token="f00d",
    source=generation.Source.BACKUP,
    founders=(
        Founder("etcd/0", "https://198.18.0.1:2380"),
        Founder("etcd/2", "https://[fd00::2]:2380"),
    ),
    detail=RemoteBackup(folder="a/b", sha256="cafe", size=7, revision=9),
    keep="/srv/old",
    skip_backup=True,
    confirmed=True,
)


def test_given_a_record_when_written_and_read_then_it_is_the_same() -> None:
    assert schema.decode_generation(schema.encode_generation(RECORD)) == RECORD


def test_given_a_record_when_written_then_as_earlier_revisions_of_the_charm_read_it() -> None:
    told = json.loads(schema.encode_generation(RECORD))
    assert (told["number"], told["source"], told["confirmed"]) == (3, "backup", True)
    assert told["founders"][0] == {"unit": "etcd/0", "peer_url": "https://198.18.0.1:2380"}
    assert told["detail"] == {
        "source": "remote",
        "folder": "a/b",
        "sha256": "cafe",
        "size": "7",
        "revision": "9",
    }


def test_given_a_record_of_an_earlier_revision_when_read_then_what_it_knows_is_known() -> None:
    told = {
        "number": 1,
        "token": "f00d",
        "source": "backup",
        "founders": [],
        "detail": {"bump": "500", "revision": "100", "something": "else"},
    }
    found = schema.decode_generation(json.dumps(told))
    assert found.detail == SourceDetail(bump=500, revision=100)
    assert not found.confirmed


@pytest.mark.parametrize(
    ("change", "named"),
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
def test_given_a_damaged_record_when_read_then_says_where(
    change: dict[str, object], named: str
) -> None:
    damaged = json.dumps({**json.loads(schema.encode_generation(RECORD)), **change})
    with pytest.raises(InputError, match=f"field {named} is (missing|invalid)$"):
        schema.decode_generation(damaged)


@pytest.mark.parametrize("text", ["{", "[]", "7", ""])
def test_given_no_record_when_read_then_says_so(text: str) -> None:
    with pytest.raises(InputError):
        schema.decode_generation(text)


def test_given_a_turn_when_written_and_read_then_it_is_the_same() -> None:
    turn = RestartLock("etcd/2", 7)
    assert schema.decode_restart_lock(schema.encode_restart_lock(turn)) == turn
    assert schema.decode_restart_lock(
        schema.encode_restart_lock(RestartLock("", 8))
    ) == RestartLock("", 8)
    assert schema.decode_restart_lock("") == RestartLock()


@pytest.mark.parametrize("text", ["etcd/0", "etcd/0 x", "etcd/0 -1", "\x1b 7 7"])
def test_given_a_turn_that_is_none_when_read_then_says_so(text: str) -> None:
    with pytest.raises(PeerError, match="cannot be read"):
        schema.decode_restart_lock(text)
