"""Making a snapshot from a stopped member's data, without a real etcd."""

from __future__ import annotations

import contextlib
import types
from typing import TYPE_CHECKING

import pytest

from etcd.offline import salvage, snapshot
from etcd.server import temporary
from etcd.storage.wal_tail import LoggedRequest, Tail
from machine import waiting

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable


def test_salvage_timeout_grows_with_size(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a large cluster could not be recovered from its last disk."""
    database = types.SimpleNamespace(path=tmp_path / "db", size=12 * 10**9)
    reads = database.size / snapshot.SLOW_DISK
    clock, given = [0.0], list[float]()

    def await_healthy(_: object, check: Callable[[], object], **__: object) -> None:
        clock[0] += 1.5 * reads
        check()

    def take(_: object, timeout: float) -> None:
        given.append(timeout)

    online = types.SimpleNamespace(snapshot=take)
    member = types.SimpleNamespace(
        client=lambda: contextlib.nullcontext(online),
        await_healthy=await_healthy,
    )
    monkeypatch.setattr(waiting, "time", types.SimpleNamespace(monotonic=lambda: clock[0]))
    monkeypatch.setattr(salvage.bbolt_writer, "keep_revision", lambda _: None)
    monkeypatch.setattr(salvage.in_place, "restore", lambda *_: None)
    monkeypatch.setattr(salvage.wal, "append_committed", lambda *_: None)
    monkeypatch.setattr(temporary.service, "version", lambda: (3, 5, 16))
    monkeypatch.setattr(temporary, "run_on_copy", lambda _: contextlib.nullcontext(member))
    monkeypatch.setattr(snapshot, "check_free_space", lambda *_: None)
    monkeypatch.setattr(snapshot, "verify", lambda path: types.SimpleNamespace(path=path))
    tail = Tail((LoggedRequest(b"put", committed=True, writes_keys=True),))
    assert salvage.apply_tail(database, tail, tmp_path / "new.db").path.name == "new.db"
    assert given[0] >= 2 * reads, "the database is both read and written"
