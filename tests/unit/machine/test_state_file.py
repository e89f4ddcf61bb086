"""How a `StateFile` is read and written, and that src/ keeps no state in any other way."""

from __future__ import annotations

import ast
import errno
import os
import pathlib
from collections.abc import Iterator

import descriptions
import pytest
import state_declarations
from msgspec.structs import replace

import errors
from machine import state_file
from machine.state_file import Durability, StateFile

DECLARED = state_declarations.find_all()


@pytest.fixture
def times(tmp_path) -> StateFile:
    kind = state_file.json_value(list[float])
    return StateFile(tmp_path / "times.json", kind, None, mode=0o600)


@pytest.mark.parametrize("durability", Durability)
def test_write_stores_only_the_file_with_its_mode(times, durability):
    times.durability = durability
    times.write([1.0, 2.0, 3.0])
    times.write([1.5])
    assert times.read() == [1.5]
    assert times.contains([1.5])
    assert times.path.read_bytes() == b"[1.5]"
    assert times.path.stat().st_mode & 0o777 == 0o600
    assert list(times.path.parent.iterdir()) == [times.path]


@pytest.mark.parametrize(
    ("durability", "is_replaced", "is_flushed"),
    [
        (Durability.SYNCED, True, True),
        (Durability.ATOMIC, True, False),
        (Durability.IN_PLACE, False, False),
    ],
)
def test_write_has_the_declared_durability(
    times, monkeypatch, durability, is_replaced, is_flushed
):
    times.durability = durability
    times.write([1.0])
    flushed = []
    monkeypatch.setattr(os, "fsync", flushed.append)
    with times.path.open() as earlier:
        times.write([2.0])
        assert (earlier.read() == "[1.0]") is is_replaced
    assert bool(flushed) is is_flushed


def test_synced_write_reports_only_changes(times):
    assert [times.write([1.0]), times.write([1.0]), times.write([2.0])] == [True, False, True]


def test_atomic_mode_ignores_the_umask(times):
    """The keeper's umask is 077, but its status is for everyone."""
    status = replace(times, durability=Durability.ATOMIC, mode=0o644)
    previous = os.umask(0o077)
    try:
        status.write([])
    finally:
        os.umask(previous)
    assert status.path.stat().st_mode & 0o777 == 0o644


def test_folder_is_created_only_if_declared(times, tmp_path):
    moved = times.inside(tmp_path / "new")
    with pytest.raises(FileNotFoundError):
        moved.write([])
    replace(moved, folder_mode=0o700).write([])
    assert (tmp_path / "new").stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("strict", [False, True])
@pytest.mark.parametrize("stored", [None, b"", b"[1", b"\xff", b'{"a": 1}', b'["a"]'])
def test_lost_file_reads_as_the_default(times, stored, strict):
    times.strict = strict
    if stored is not None:
        times.path.write_bytes(stored)
    assert times.read() is None


def test_unreadable_file_raises_only_if_strict(times):
    times.path.mkdir()
    assert times.read() is None
    with pytest.raises(errors.UnreadableError):
        replace(times, strict=True).read()


def test_load_tells_missing_from_damaged(times):
    with pytest.raises(FileNotFoundError):
        times.load()
    times.path.write_text("[1")
    with pytest.raises(ValueError):
        times.load()


def test_untrusted_file_is_not_read_through_a_symlink(times, tmp_path):
    times.write([1.0])
    link = times.at(tmp_path / "link")
    link.path.symlink_to(times.path)
    assert link.read() == [1.0]
    with pytest.raises(OSError) as caught:
        replace(link, untrusted=True).load()
    assert caught.value.errno == errno.ELOOP


def test_relocation_leaves_the_declaration_unchanged(times):
    declared = times.at(pathlib.Path("/a/{member}.json"))
    assert str(declared.inside(pathlib.Path("/b"), member="etcd-0")) == "/b/etcd-0.json"
    assert str(times.beside(pathlib.Path("/b/other"))) == "/b/times.json"
    assert str(declared) == "/a/{member}.json"


# The declarations


@pytest.mark.parametrize("name", DECLARED)
@pytest.mark.parametrize("stored", [b"\xff\xfe\x00", b"", b"7", b"[[]]", b'{"began": []}'])
def test_damaged_file_never_fails_a_read(tmp_path, name, stored):
    file = DECLARED[name].at(tmp_path / "file")
    file.path.write_bytes(stored)
    found = file.read()
    if not stored.isascii():
        assert found in (file.default, stored)


def test_no_path_is_declared_twice():
    paths = [file.path for file in DECLARED.values()]
    assert len(set(paths)) == len(paths)


# Nothing goes around the declarations

OTHER_FILES = {
    "the mechanism itself": "state_file files ownership.reclaim",
    "the kernel's files": "procfs systemd processes.lower_priority stall._threads_in_disk_wait"
    " writeback._measure",
    "the charm's own sources": "cos parameters.declarations __init__._definitions",
    "the configuration of other programs": "config config_check temporary libraries"
    " service.configured_data_root service.fingerprint admin_command.ensure",
    "certificates and the CRL": "store.publish manager._write_crl operator_clients.server_ca"
    " https.connect trust_check peer_server._check_not_revoked peer_transfer.fetch"
    " process._prepared",
    "what the start script writes": "service.needs_restart listening.read",
    "data, archives and reports": "dry_run._copy recorder.put unpacker._scan_zip"
    " diff.create_private report_sections ownership.may_hold_data mirror._mark_unusable",
    "the conversion of old files": "keeper_inputs._read_old machine_state.record_listening_urls",
    "locks": "hook_lock drain.collect_requests drain._open_request",
    "declared, but appended to": "journal.append",
}
"""The modules, or their functions, that may use files directly. None of them may keep state."""
_PATH_METHODS = ("read_text", "read_bytes", "write_text", "write_bytes", "touch")
_HELPERS = ("files.read", "files.read_or_empty", "files.write", "files.has_content")


def uses_file_directly(node: ast.AST) -> bool:
    """Binary streams are not counted: snapshots and segments are handled that way."""
    if isinstance(node, ast.Attribute):
        is_helper = isinstance(node.value, ast.Name) and ast.unparse(node) in _HELPERS
        return is_helper or node.attr in _PATH_METHODS
    if not isinstance(node, ast.Call):
        return False
    if getattr(node.func, "attr", getattr(node.func, "id", "")) not in ("open", "fdopen"):
        return False
    binary = any(isinstance(each, ast.Constant) and "b" in str(each.value) for each in node.args)
    return not binary and ast.unparse(node.func) not in ("os.open", "tarfile.open")


def find_direct_uses(source: str) -> Iterator[str]:
    """Yield the name of each function or method that uses a file directly."""
    for statement in ast.parse(source).body:
        for each in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            if any(map(uses_file_directly, ast.walk(each))):
                yield getattr(each, "name", "<module>")


@pytest.mark.parametrize(
    "code",
    ["p.write_text('')", "files.write(p, '')", "open(p, 'w')", "p.open()", "FILE.path.touch()"],
)
def test_direct_use_is_found(code):
    assert list(find_direct_uses(f"class A:\n def save(self): {code}")) == ["save"]


def test_state_is_kept_only_in_declared_files():
    allowed = {name for names in OTHER_FILES.values() for name in names.split()}
    found = set()
    for path in state_declarations.SOURCES.rglob("*.py"):
        for function in find_direct_uses(path.read_text()):
            found.add(path.stem if path.stem in allowed else f"{path.stem}.{function}")
    assert found - allowed == set(), "declare a StateFile: see CONTRIBUTING.md"
    assert allowed - found == set(), "update OTHER_FILES"


def test_every_declaration_is_described():
    assert {str(file.path) for file in DECLARED.values()} == descriptions.STATE_FILES.keys()


def test_every_declaration_is_a_module_constant():
    """Any other would be missing from the manual."""
    sources = (path.read_text() for path in state_declarations.SOURCES.rglob("*.py"))
    calls = sum(text.count("StateFile(") - text.count("class StateFile(") for text in sources)
    assert calls == len(DECLARED)
