"""An export survives being copied, and a damaged one is rejected without being quoted."""

from __future__ import annotations

import base64
import json
import zlib

import pytest
import yaml

from hook.standby.export import Export
from unit.hook.sample_export import EXPORT

TEXT = EXPORT.to_text()
SHOWN = {"secret-id": {"content": {"export": TEXT}}}


@pytest.mark.parametrize(
    "text",
    [TEXT, f"\ufeff{TEXT}\r\n", json.dumps(SHOWN), yaml.safe_dump(SHOWN)],
    ids=["plain", "windows", "json", "yaml"],
)
def test_export_is_found_in_any_output_format(text):
    assert Export.from_text(text) == EXPORT


@pytest.mark.parametrize(
    "text", ["", "PRIVATE", TEXT[:-8], TEXT[:40] + TEXT[44:]], ids=["empty", "other", "cut", "gap"]
)
def test_damaged_export_is_rejected(text):
    with pytest.raises(ValueError, match="export") as caught:
        Export.from_text(text)
    assert "PRIVATE" not in str(caught.value)


def test_deeply_nested_export_is_rejected():
    content = base64.urlsafe_b64encode(zlib.compress(b'{"x": ' + b"[" * 10**6)).decode()
    with pytest.raises(ValueError, match="incomplete or damaged"):
        Export.from_text(f"etcd-export-2:{content}")


def test_repr_hides_the_secrets():
    assert "PRIVATE" not in repr(EXPORT) and "PASSWORD" not in repr(EXPORT)
