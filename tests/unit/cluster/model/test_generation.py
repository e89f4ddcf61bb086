"""The generation record and its source details."""

from __future__ import annotations

import pytest

from cluster.model import generation
from cluster.model.generation import Generation, InitialMember, Source

RECORD = Generation(
    number=3,
    token="f00d",
    source=Source.BACKUP,
    initial_members=(
        InitialMember("etcd/0", "https://198.18.0.1:2380"),
        InitialMember("etcd/2", "https://[fd00::2]:2380"),
    ),
    keep="/srv/old",
    skip_backup=True,
    confirmed=True,
)


def test_initial_cluster_lists_initial_members() -> None:
    assert RECORD.initial_cluster == (
        "etcd-0=https://198.18.0.1:2380,etcd-2=https://[fd00::2]:2380"
    )


@pytest.mark.parametrize("unit", ["etcd/0", "my-etcd/12"])
def test_member_name_round_trips(unit: str) -> None:
    assert generation.unit_name(generation.member_name(unit)) == unit


FILE = {"unit": "etcd/0", "path": "/b.db", "sha256": "ab", "size": "9", "carries": "alarms"}
BACKUP = {"folder": "prod", "id": "b1", "cluster": "7f", "authentic": "yes", "revision": "5"}
REPLACED = {"high": "99", "previous_token": "one", "previous_number": "1"}


@pytest.mark.parametrize(
    ("source", "stored", "kind"),
    [
        (Source.NEW, {}, generation.SourceDetail),
        (Source.BACKUP, FILE | REPLACED, generation.LocalFile),
        (Source.BACKUP, FILE | {"source": "share", "url": "https://a:1/b"}, generation.SharedFile),
        (Source.BACKUP, BACKUP | {"source": "remote", "high": "7"}, generation.RemoteBackup),
        (Source.BACKUP, BACKUP | {"source": "moment", "segments": "cd"}, generation.PointInTime),
        (Source.SURVIVOR, REPLACED | {"unit": "etcd/1", "ordered": "yes"}, generation.Survivor),
        (Source.PREVIOUS, {"number": "1", "reason": "full", "high": "9"}, generation.Rollback),
    ],
)
def test_stored_detail_round_trips(source: Source, stored: dict[str, str], kind: type) -> None:
    detail = generation.detail_from_json(source, stored | {"added_later": "ignored"})
    assert type(detail) is kind
    assert generation.detail_to_json(detail) == stored


@pytest.mark.parametrize("size", ["many", "", "-1", "1.5", "\u0663", str(1 << 64)])
def test_malformed_number_is_rejected(size: str) -> None:
    with pytest.raises(ValueError, match=r"^size$"):
        generation.detail_from_json(Source.BACKUP, {"size": size})


def test_converting_source_detail_keeps_its_fields() -> None:
    shared = generation.LocalFile(unit="etcd/0", size=9).shared_at("https://a:1/b")
    assert shared == generation.SharedFile(unit="etcd/0", size=9, url="https://a:1/b")
    point = generation.RemoteBackup(id="b1", revision=5).to_point_in_time(revision=8)
    assert point == generation.PointInTime(id="b1", revision=8)


def test_operator_flag_keeps_its_stored_key() -> None:
    stored = {"unit": "etcd/0", "ordered": "yes"}
    detail = generation.detail_from_json(generation.Source.SURVIVOR, stored)
    assert detail == generation.Survivor(unit="etcd/0", by_operator="yes")
    assert generation.detail_to_json(detail) == stored
