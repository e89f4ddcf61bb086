"""An export survives being kept, and a damaged one is rejected without being quoted."""

from __future__ import annotations

import base64
import gzip
import json
import pathlib
import random
import re
import zlib

import msgspec
import pytest

from hook.standby import export, export_file
from hook.standby.export import Export
from support import kept_text
from support.any_record import replace
from unit.formats.stored_samples import assert_kept
from unit.hook.sample_export import EXPORT

HERE = pathlib.Path(__file__).parent
RELEASED = sorted((*HERE.glob("standby_samples/export*"), *HERE.parent.glob("*/*/*/export.txt")))
HEAD = [("Cluster", "etcd in the model prod"), ("Fingerprint", "1a2b-3c4d-5e6f")]
TEXT = EXPORT.to_text(HEAD)
LINES = TEXT.splitlines(keepends=True)
OLD = (HERE / "standby_samples" / "export-2.1.txt").read_text()
OTHER = replace(EXPORT, folder="other").to_text(HEAD)
NOT_REVEALED = kept_text.show_secret("").partition("  content:")[0]


def decode_by_hand(text: str) -> dict:
    """Decode an unchanged sample without the charm's reader."""
    if text.startswith("etcd-export-"):
        return json.loads(zlib.decompress(base64.urlsafe_b64decode(text.partition(":")[2])))
    body = text.partition("\n\n")[2].partition("-")[0].replace("\n", "")
    return json.loads(gzip.decompress(base64.b32decode(body)))


@pytest.mark.parametrize("change", kept_text.CHANGES)
def test_export_survives_being_kept(change):
    assert Export.from_text(kept_text.CHANGES[change](TEXT)) == EXPORT


@pytest.mark.parametrize("change", kept_text.CHANGES)
def test_export_of_every_release_survives_being_kept(change):
    assert len(RELEASED) >= 7
    for path in RELEASED:
        found = Export.from_text(kept_text.CHANGES[change](path.read_text()))
        assert_kept(decode_by_hand(path.read_text()), json.loads(msgspec.json.encode(found)))


@pytest.mark.parametrize(
    "text",
    [
        "".join(LINES[4:-1]),
        TEXT.replace("-----", "\N{EM DASH}"),
        TEXT.replace("prod", "prod (Ada's, see TICKET-2345)"),
        f"$ grep 'BEGIN ETCD EXPORT' etcd-export-1.txt\n{TEXT}",
    ],
    ids=["only the body", "smart dashes", "a note in the head", "a terminal"],
)
def test_only_the_body_must_be_intact(text):
    assert Export.from_text(text) == EXPORT


@pytest.mark.parametrize("size", range(40, 45))
def test_text_has_short_lines_and_no_padding(size):
    content = random.Random(size).randbytes(size)
    text = export_file.write(content, [("Folder", "größe/" * 30), ("Needs", "a\nb ")])
    first, *lines, last = text.splitlines()
    assert (first, last) == ("-----BEGIN ETCD EXPORT-----", "-----END ETCD EXPORT-----")
    assert all(re.fullmatch("([ -~]{0,63}[!-~])?", line) for line in lines) and "=" not in text
    assert export_file.read(text) == content


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("\ufeff\r\n", "is empty"),
        ("PRIVATE", "holds no export"),
        ("keys/etcd-export.txt", "name of a file"),
        ("PK\x03\x04word/document.xml", "not plain text"),
        ("folder: prod\nsecret-id: abc\n", "result of export-credentials"),
        (NOT_REVEALED, "without --reveal"),
        (f"{NOT_REVEALED}  error: vault is sealed\n", "error of juju show-secret"),
        (kept_text.mail(TEXT, "base64"), "source of a mail"),
        ("".join(LINES[:-2]), "cut off"),
        ("".join(LINES[5:]), "start of its export"),
        (TEXT.lower(), "start of its export"),
        ("".join(LINES[:5] + LINES[6:]), "missing or changed"),
        ("".join(LINES[:6] + LINES[5:]), "missing or changed"),
        ("".join([*LINES[:6], "--More--(45%)\n", *LINES[6:]]), "line 7 has"),
        ("".join([*LINES[:5], "0", LINES[5][1:], *LINES[6:]]), "line 6 has"),
        (TEXT + OTHER, "several different"),
        (OLD + TEXT, "several different"),
        (TEXT + OTHER.replace("D6FQ", ""), "several different"),
        (TEXT + OTHER[:200], "cut off"),
        (OLD[:-9], "cut off"),
        (OLD.replace("_", ""), "lost characters"),
        (export_file.write(b'{"folder": ["PRIVATE"]}'), "later release"),
        (export_file.write(b'{"x": ' + b"[" * 10**6), "later release"),
        (export_file.write(bytes(17 << 20)), "missing or changed"),
    ],
    ids=lambda value: value if len(value) < 30 else "",
)
def test_unusable_text_is_rejected_with_its_cause(text, cause):
    with pytest.raises(ValueError, match=cause) as caught:
        Export.from_text(text)
    assert "PRIVATE" not in str(caught.value) and caught.value.__context__ is None


def test_no_changed_character_gives_another_export():
    start = TEXT.index("D6FQ")
    for at in range(start, TEXT.index("-----END")):
        for typed in ("", "A", "7Z"):
            try:
                found = Export.from_text(TEXT[:at] + typed + TEXT[at + 1 :])
            except export_file.ExportTextError:
                continue
            assert found == EXPORT


def test_longest_export_fits_a_secret_of_an_old_juju():
    head = [("Cluster", "x" * 50), ("Folder", "x" * 50), *[("Needs", "x" * 30)] * 5]
    content = random.Random(1).randbytes(2900)
    assert len(export_file.write(content)) >= export.MAX_LENGTH
    shown = kept_text.show_secret(export_file.write(content, head)).replace("\n", "\r\n")
    assert len(base64.b64encode(shown.encode())) <= 8192


def test_repr_hides_the_secrets():
    assert "PRIVATE" not in repr(EXPORT) and "PASSWORD" not in repr(EXPORT)
