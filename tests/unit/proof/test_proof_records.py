"""Writing a proof run's history to JSON lines, and reading it back."""

from __future__ import annotations

import pytest

from integration.consistency import records


def _history() -> records.History:
    header = records.Header(cluster_id=1 << 63, member_id=2, revision=3, raft_term=4)
    kv = records.KV("/p/a", "1", create_revision=1, mod_revision=3, version=2, lease=7)
    deleted = records.Event(records.KV("/p/a", "", 0, 4, 0), deleted=True, prev=kv)
    return records.History.of(
        "/p/",
        0.5,
        9.5,
        [
            records.Operation("c0", records.Kind.PUT, 1.25, "/p/a", "1", prev=kv, header=header),
            records.Operation("c0", records.Kind.GET, 2.0, "/p/a", answered=2.5, kvs=(kv,)),
            records.Operation("c0", records.Kind.USER_LIST, 2.0, "", names=("root", "u")),
            records.WatchResponse("w", "/p/", 1, 0, 1.0, created=True, header=header),
            records.WatchResponse("w", "/p/", 1, 0, 2.0, events=(records.Event(kv), deleted)),
            records.Probe(1.0, "etcd/0", answered=False),
            records.Announcement(3.0, "restore", generation=2, revision=3, lost=0),
            records.Status(3.0, "etcd/0", "active", "Healthy with 3 known peers"),
            records.Machine("etcd/0", kept=(records.Kept("token", 1),)),
            records.Fault(3.0, "kill", "etcd/1", until=4.0),
        ],
    )


def test_every_record_type_round_trips() -> None:
    assert records.History.read(_history().lines()) == _history()


def test_last_header_line_wins() -> None:
    lines = ['{"prefix":"/p/","began":0,"ended":0}\n', *list(_history().lines())[::-1]]
    assert records.History.read(lines).ended == 9.5


@pytest.mark.parametrize("bad", ["{", '{"type":"operations","no":1}', '{"type":"x"}', "[]", "1"])
def test_invalid_line_is_named_by_number(bad: str) -> None:
    with pytest.raises(ValueError, match="line 2 is not of a history"):
        records.History.read([next(iter(_history().lines())), bad])


def test_history_without_header_is_rejected() -> None:
    with pytest.raises(ValueError, match="not of a history"):
        records.History.read(list(_history().lines())[1:])
