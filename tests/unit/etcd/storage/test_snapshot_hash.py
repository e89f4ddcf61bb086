"""One pass gives a snapshot's SHA-256 and checks its trailing hash, however the file is split."""

from __future__ import annotations

import hashlib
import random

import pytest

from etcd.storage.snapshot_hash import SnapshotHasher

DATABASE = random.Random(0).randbytes(4096)
SNAPSHOT = DATABASE + hashlib.sha256(DATABASE).digest()
FILES = {
    "intact": SNAPSHOT,
    "empty": b"",
    "no trailer": DATABASE,
    "truncated": SNAPSHOT[:-1],
    "extended": SNAPSHOT + b"x",
    "damaged data": b"flaw" + SNAPSHOT[4:],
    "damaged trailer": SNAPSHOT[:-4] + b"flaw",
}


@pytest.mark.parametrize("piece", [1, 31, 512, 4100, 10_000])
@pytest.mark.parametrize("name", FILES)
def test_only_intact_snapshot_matches(name, piece):
    content, hasher = FILES[name], SnapshotHasher()
    for start in range(0, len(content), piece):
        hasher.update(memoryview(content)[start : start + piece])
    assert (hasher.size, hasher.sha256) == (len(content), hashlib.sha256(content).hexdigest())
    assert hasher.trailer_matches == (name == "intact")
