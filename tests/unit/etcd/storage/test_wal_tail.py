"""Which requests of a write-ahead log follow a database, and what is reported as lost."""

from __future__ import annotations

import os

import pytest

from etcd import protowire
from etcd.storage import wal, wal_tail
from etcd.storage.wal_tail import LogProblem
from support.wal_files import log_of


def put(index: int, term: int = 1, field: int = 4, kind: int = 0) -> tuple[int, bytes]:
    request = protowire.bytes_field(field, f"{term}/{index}".encode())
    return wal.ENTRY, protowire.encode_ints(kind, term, index) + protowire.bytes_field(4, request)


def commit(index: int) -> tuple[int, bytes]:
    return wal.STATE, protowire.encode_ints(1, 0, index)


def snapshot(index: int, term: int) -> tuple[int, bytes]:
    return wal.SNAPSHOT, protowire.encode_ints(index, term)


def summary(path, applied: int = 2):
    tail = wal_tail.read([path], applied)
    values = [protowire.get_bytes(each.data, 4).decode() for each in tail.requests]
    return values, tail.problem, tail.lost


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([put(1), put(2), put(3), put(4)], (["1/3", "1/4"], None, 0)),
        ([put(3), put(4), put(5), put(4, term=2)], (["1/3", "2/4"], None, 0)),
        ([put(2), put(3), put(2, term=2)], ([], None, 0)),
        ([put(3), put(4), snapshot(2, term=2)], ([], None, 0)),
        ([put(3), put(4), snapshot(3, term=1)], (["1/3", "1/4"], None, 0)),
        ([put(3, kind=1), put(4, field=2), put(5, field=1301), put(6)], (["1/6"], None, 0)),
        ([put(3), put(5), put(6)], (["1/3"], LogProblem.GAP, 3)),
        ([put(2), snapshot(9, term=1)], ([], LogProblem.GAP, 7)),
        ([put(1)], ([], LogProblem.BROKEN, 0)),
    ],
    ids=[
        "plain", "overruled", "overruled before the database", "snapshot from the leader",
        "own snapshot", "cluster changes", "gap", "old database", "old log",
    ],
)  # fmt: skip
def test_tail_has_the_requests_that_raft_would_apply(tmp_path, records, expected):
    assert summary(log_of(tmp_path, (wal.CRC, b""), *records)[0]) == expected


def test_requests_after_the_commit_index_are_marked(tmp_path):
    path, _ = log_of(tmp_path, put(3), put(4), commit(3))
    assert [each.committed for each in wal_tail.read([path], 2).requests] == [True, False]


@pytest.mark.parametrize(
    ("damaged", "expected"),
    [(0, (["1/3", "1/4", "1/5"], None, 0)), (3, (["1/3"], LogProblem.BROKEN, 2))],
)
def test_wal_damage_matters_only_for_entries_newer_than_the_database(tmp_path, damaged, expected):
    path, _ = log_of(tmp_path, *map(put, range(1, 6)))
    path.write_bytes(path.read_bytes().replace(f"1/{damaged + 1}".encode(), b"XXX"))
    assert summary(path) == expected


@pytest.mark.parametrize("extra", [0, 3, 12])
def test_truncated_file_is_reported(tmp_path, extra):
    path, begins = log_of(tmp_path, put(3), put(4))
    os.truncate(path, begins[1] + extra)
    assert summary(path) == (["1/3"], LogProblem.BROKEN, 0)


def test_zeroed_record_is_not_mistaken_for_end_of_wal(tmp_path):
    path, begins = log_of(tmp_path, put(3), put(4), put(5))
    with path.open("r+b") as file:
        file.seek(begins[1])
        file.write(bytes(begins[2] - begins[1]))
    assert summary(path) == (["1/3"], LogProblem.BROKEN, 0)
