"""Making a snapshot from a stopped member's data, without a real etcd."""

from __future__ import annotations

import contextlib
import os
import types
from typing import TYPE_CHECKING

import pytest

from etcd.offline import salvage, snapshot
from etcd.server import temporary

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable


def test_salvage_timeout_grows_with_size(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a large cluster could not be recovered from its last disk."""
    database = tmp_path / "data" / "member" / "snap" / "db"
    database.parent.mkdir(parents=True)
    database.touch()
    os.truncate(database, 12 * 10**9)
    reads = database.stat().st_size / snapshot.SLOW_DISK
    clock, given = [0.0], list[float]()

    def await_healthy(_: object, check: Callable[[], object]) -> None:
        clock[0] += 1.5 * reads
        check()

    def take(_: object, timeout: float) -> None:
        given.append(timeout)

    online = types.SimpleNamespace(snapshot=take)
    member = types.SimpleNamespace(
        client=lambda: contextlib.nullcontext(online),
        await_healthy=await_healthy,
    )
    monkeypatch.setattr(salvage, "time", types.SimpleNamespace(monotonic=lambda: clock[0]))
    monkeypatch.setattr(salvage.inspection, "has_data", lambda _: True)
    monkeypatch.setattr(salvage.files, "copy_tree", lambda *_: None)
    monkeypatch.setattr(salvage.wal, "commit_tail", lambda _: None)
    monkeypatch.setattr(temporary, "make_config", lambda *_, **__: None)
    monkeypatch.setattr(temporary, "run_on_copy", lambda _: contextlib.nullcontext(member))
    monkeypatch.setattr(snapshot, "refuse_full", lambda *_: None)
    monkeypatch.setattr(snapshot, "verify", lambda path: types.SimpleNamespace(path=path))
    assert salvage.salvage(tmp_path / "data", tmp_path / "work").path.name == "salvage.db"
    assert given[0] >= 2 * reads, "it is read and written"
