"""Timeouts and retries, with a script in place of a slow or failing rclone."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import pytest

from backup.pitr import archive
from backup.remote import error_map, lsjson, rclone
from backup.remote import process as remote_process
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    import pathlib

SLOW = """#!/bin/sh
for target; do :; done  # the last argument
for part in 1 2 3 4 5 6; do
    sleep 0.3
    {work}
done
"""
LISTED = [lsjson.RemoteObject("a.json", 1, 1.0)]


@pytest.fixture
def scripted(tmp_path: pathlib.Path):
    """Return a function that makes a remote whose rclone is the given script."""
    (tmp_path / "got").mkdir()

    def made(script: str) -> rclone.Remote:
        program = tmp_path / "rclone"
        program.write_text(script)
        program.chmod(0o755)
        return rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)

    return made


@pytest.fixture
def slow(scripted, monkeypatch: pytest.MonkeyPatch):
    """Return a function that makes a remote whose rclone outlasts the request timeout."""
    monkeypatch.setattr(remote_process, "REQUEST_TIMEOUT", 0.25)
    return lambda work: scripted(SLOW.format(work=work))


def test_get_all_waits_while_bytes_arrive(slow, tmp_path):
    slow('echo more >>"$target/segment"').get_all(["segment"], tmp_path / "got", 1000)
    assert (tmp_path / "got" / "segment").read_text() == "more\n" * 6


def test_get_all_keeps_larger_existing_files(slow, tmp_path):
    """A time lookup downloads one segment, and then the one before it into the same folder."""
    (tmp_path / "got" / "larger").write_bytes(bytes(2000))
    slow('echo more >>"$target/segment"').get_all(["segment"], tmp_path / "got", 1000)
    assert {path.name for path in (tmp_path / "got").iterdir()} == {"larger", "segment"}


def test_oversized_segment_does_not_stop_the_download_of_the_others(scripted, tmp_path):
    """They would count as damaged too."""
    remote = scripted(
        '#!/bin/sh\ncase "$*" in *lsf*) exit; esac\nfor target; do :; done\n'
        'grep -q large && head -c 2000 /dev/zero >"$target/large" && exec sleep 60\n'
        'echo x >"$target/small"'
    )
    remote.get_all(["large", "small"], tmp_path / "got", 1000)
    assert [path.name for path in (tmp_path / "got").iterdir()] == ["small"]


def test_get_listed_waits_while_objects_arrive(slow, tmp_path):
    """Actions download all manifests, so a fixed timeout would block listing and restoring."""
    slow('echo more >"$target/$part.json"').get_listed(LISTED, tmp_path / "got", 1000)
    assert len(list((tmp_path / "got").iterdir())) == 6


def test_get_listed_times_out_if_data_arrives_too_slowly(slow, tmp_path):
    with pytest.raises(RemoteError, match="did not respond"):
        slow('printf x >>"$target/a.json"').get_listed(LISTED, tmp_path / "got", 1000)


def test_get_all_times_out_without_progress(slow, tmp_path):
    with pytest.raises(RemoteError, match="did not respond") as refused:
        slow(":").get_all(["segment"], tmp_path / "got", 1000)
    assert refused.value.kind is error_map.Kind.TIMEOUT


@pytest.mark.parametrize(
    ("stderr", "kind"),
    [
        ("write /proc/self/fd/5/b.json: no space left on device", error_map.Kind.FULL),
        ("ExpiredToken: The provided token has expired", error_map.Kind.CREDENTIALS),
    ],
)
def test_get_listed_fails_if_new_objects_are_unreadable(scripted, tmp_path, stderr, kind):
    """Otherwise the newest backup would silently be missing, and an older one restored."""
    (tmp_path / "got" / "a.json").write_text("read before")
    remote = scripted(f"#!/bin/sh\necho '{stderr}' >&2; exit 1")
    with pytest.raises(RemoteError) as refused:
        remote.get_listed(LISTED, tmp_path / "got", 1000)
    assert refused.value.kind is kind


def test_get_listed_skips_one_forbidden_object(scripted, tmp_path):
    (tmp_path / "got" / "a.json").write_text("read before")
    remote = scripted("#!/bin/sh\necho 'AccessDenied: b.json' >&2; exit 1")
    remote.get_listed(LISTED, tmp_path / "got", 1000)
    assert (tmp_path / "got" / "a.json").read_text() == "read before"


@pytest.mark.parametrize("progresses", [True, False])
def test_get_retries_while_it_makes_progress(tmp_path, monkeypatch, progresses):
    """A large backup takes hours, and aborting would discard what was downloaded."""
    monkeypatch.setattr(rclone.time, "sleep", lambda _: None)
    program, size = tmp_path / "rclone", 6 << 20
    part = f"head -c {1 << 20} /dev/zero;" if progresses else ""
    program.write_text(f"#!/bin/sh\n{part} echo 'connection reset by peer' >&2; exit 1\n")
    program.chmod(0o755)
    remote = rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)
    if progresses:
        remote.get("a.db", tmp_path / "got", size)
        assert (tmp_path / "got").stat().st_size == size
    else:
        with pytest.raises(RemoteError):
            remote.get("a.db", tmp_path / "got", size)


@pytest.mark.slow
def test_partial_download_is_not_a_damaged_segment(slow, tmp_path):
    """If it were reported as damaged, the archive's newest segment would be deleted."""
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32, size=100)
    with pytest.raises(RemoteError, match="6 of 100 bytes"):
        archive.Archive(slow("printf x"), "here").is_intact(segment, tmp_path / "segment")


def test_endless_segment_of_unknown_size_is_aborted(tmp_path, monkeypatch):
    """It would fill the disk of the unit that archives."""
    monkeypatch.setattr(archive, "_LARGEST", 100)
    program = tmp_path / "rclone"
    find_count = 'until [ $# = 0 ] || [ "$1" = --count ]; do shift; done'
    program.write_text(f'#!/bin/sh\n{find_count}\nhead -c "${{2:-1000}}" /dev/zero\n')
    program.chmod(0o755)
    remote = rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32, size=-1)
    with pytest.raises(RemoteError, match="expected 100 bytes"):
        archive.Archive(remote, "here").is_intact(segment, tmp_path / "segment")


def test_segments_of_unknown_size_are_downloaded(slow, tmp_path):
    digest = hashlib.sha256(b"more\n" * 6).hexdigest()[:32]
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, digest, size=-1)
    recorded = archive.Archive(slow(f'echo more >>"$target/{segment.file}"'), "here")
    assert recorded.download([segment], tmp_path / "got") == [tmp_path / "got" / segment.file]
