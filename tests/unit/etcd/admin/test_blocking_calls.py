"""Only one module sends the requests that block a serving member."""

from __future__ import annotations

import pathlib
import re

SOURCES = pathlib.Path(__file__).parents[4] / "src"
# `hidden_defrag.defragment` and the like are the charm's own functions, not the client's.
CALL = re.compile(
    r"\.hash_kv\(|(?<!hidden_defrag)(?<!blocking_calls)(?<!compact_defrag)\.defragment\("
    r"|Maintenance/(Hash|Defragment)"
)


def test_blocking_requests_have_no_other_callers():
    callers = {p for p in SOURCES.rglob("*.py") if CALL.search(p.read_text())}
    assert {str(path.relative_to(SOURCES)) for path in callers} == {
        "etcd/client/api.py",
        "etcd/admin/blocking_calls.py",
        "keeper/maintenance/hidden_defrag.py",  # Its member has no clients.
        "backup/verify.py",  # It hashes its own temporary etcd.
    }
