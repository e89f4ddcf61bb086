"""Why etcd could not repair its write-ahead log."""

from __future__ import annotations

import json

import pytest

from etcd.server.exit_reason import FailureKind, parse_failure

NO_SPACE = "write 43.wal.broken: copy_file_range: no space left on device"


@pytest.mark.parametrize(
    ("caller", "error", "kind"),
    [
        ("wal/repair.go:83", NO_SPACE, FailureKind.DISK_FULL),
        ("wal/repair.go:108", "walpb: crc mismatch", FailureKind.BAD_WAL),
        ("embed/config_logging.go:188", NO_SPACE, FailureKind.BAD_WAL),
    ],
)
def test_repair_without_space_does_not_blame_the_data(caller, error, kind):
    warning = {"level": "warn", "caller": caller, "error": error}
    fatal = {"level": "fatal", "msg": "failed to repair WAL", "error": "unexpected EOF"}
    found = parse_failure([json.dumps(warning), json.dumps(fatal)])
    assert found and found.kind is kind
