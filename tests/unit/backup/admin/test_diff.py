"""Comparing two points in time."""

from __future__ import annotations

from backup.admin import diff
from etcd.client import responses


def keys(**values: str) -> list[responses.KeyValue]:
    return [
        responses.KeyValue(key.encode(), value.encode(), 1, 1, 1, 7 if key.startswith("l") else 0)
        for key, value in sorted(values.items())
    ]


THEN = keys(a="1", b="1", c="1", leased="1", raced="1", z="1")
NOW = keys(b="1", c="2", d="1")


def test_differences_are_in_key_order():
    found = [(each.key.decode(), each.change) for each in diff.differences(THEN, NOW)]
    assert found == [
        ("a", "deleted"), ("c", "changed"), ("d", "added"), ("leased", "deleted"),
        ("raced", "deleted"), ("z", "deleted"),
    ]  # fmt: skip
    assert list(diff.differences([], [])) == list(diff.differences(NOW, NOW)) == []
