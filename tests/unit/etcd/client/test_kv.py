"""Reading a prefix page by page."""

from __future__ import annotations

import bisect
import types
from typing import Any
from unittest import mock

import hypothesis
from hypothesis import strategies as st

from etcd.client import api

WORDS = st.lists(st.sampled_from(b"\0ab\xfe\xff"), max_size=5).map(bytes)


class Store(api.Client):
    """Answers for ranges as etcd does, and knows how many keys it has counted for that."""

    def __init__(self, held: set[bytes]) -> None:
        self.held, self.counted = sorted(held), 0

    def _range(self, **fields: Any) -> Any:
        request = types.SimpleNamespace(**fields)
        first = bisect.bisect_left(self.held, request.key)
        unbounded = request.range_end == b"\0"
        end = len(self.held) if unbounded else bisect.bisect_left(self.held, request.range_end)
        self.counted += end - first
        same = {"value": b"", "create_revision": 1, "mod_revision": 1, "version": 1, "lease": 0}
        page = self.held[first : min(end, first + request.limit)]
        return types.SimpleNamespace(
            header=types.SimpleNamespace(revision=7),
            kvs=[types.SimpleNamespace(key=key, **same) for key in page],
            more=end - first > request.limit,
            count=end - first,
        )


@hypothesis.settings(max_examples=500)
@hypothesis.given(held=st.sets(WORDS.filter(bool), max_size=40), prefix=WORDS.map(lambda w: w[:1]))
def test_prefix_yields_each_key_once_in_order(held: set[bytes], prefix: bytes):
    with mock.patch.multiple(api, _PAGE_SIZE=2, _WIDE_RANGE=3):
        found = [each.key for each in Store(held).iter_prefix(prefix)]
    assert found == sorted(key for key in held if key.startswith(prefix))


def test_prefix_read_limits_counting():
    store = Store({b"/registry/pods/%06d" % number for number in range(50_000)})
    assert sum(1 for _ in store.iter_prefix("/registry/")) == 50_000
    assert store.counted < 50 * 50_000, "250 times each, where no range is narrowed"
