"""Comparing two points in time, and bringing back deleted keys."""

from __future__ import annotations

from backup.admin import diff
from etcd.client import responses


def keys(**values: str) -> list[responses.KeyValue]:
    return [
        responses.KeyValue(key.encode(), value.encode(), 1, 1, 1, 7 if key.startswith("l") else 0)
        for key, value in sorted(values.items())
    ]


class Cluster:
    """A cluster in which another client creates a key just before we do."""

    def __init__(self) -> None:
        self.held: dict[bytes, bytes] = {b"raced": b"theirs"}

    def create(self, key: bytes, value: bytes) -> int:
        return 0 if self.held.setdefault(key, value) != value else 5


THEN = keys(a="1", b="1", c="1", leased="1", raced="1", z="1")
NOW = keys(b="1", c="2", d="1")


def test_differences_are_in_key_order():
    found = [(each.key.decode(), each.change) for each in diff.differences(THEN, NOW)]
    assert found == [
        ("a", "deleted"), ("c", "changed"), ("d", "added"), ("leased", "deleted"),
        ("raced", "deleted"), ("z", "deleted"),
    ]  # fmt: skip
    assert list(diff.differences([], [])) == list(diff.differences(NOW, NOW)) == []


def test_undelete_overwrites_nothing():
    counted = diff.undelete(diff.differences(THEN, NOW), None)
    assert (counted.deleted, counted.newer, counted.leased) == (3, 1, 1)
    cluster = Cluster()
    done = diff.undelete(diff.differences(THEN, NOW), cluster)  # type: ignore[arg-type]
    assert (done.deleted, done.newer, done.leased, done.first_keys) == (2, 2, 1, [b"a", b"z"])
    assert cluster.held == {b"raced": b"theirs", b"a": b"1", b"z": b"1"}
