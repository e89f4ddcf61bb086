"""What comes of an rclone that is slow or fails, with a program of the test's in its place."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import pytest

from backup.pitr import archive
from backup.remote import error_map, rclone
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


@pytest.fixture
def slow(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch):
    """A remote whose rclone takes longer in all than an answer may."""
    monkeypatch.setattr(remote_process, "SHORT", 0.25)
    (tmp_path / "got").mkdir()

    def made(work: str) -> rclone.Remote:
        program = tmp_path / "rclone"
        program.write_text(SLOW.format(work=work))
        program.chmod(0o755)
        return rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)

    return made


def test_given_many_objects_when_got_then_waited_for_as_long_as_bytes_move(slow, tmp_path):
    slow('echo more >>"$target/segment"').get_all(["segment"], tmp_path / "got", 1000)
    assert (tmp_path / "got" / "segment").read_text() == "more\n" * 6


def test_given_a_larger_file_beside_when_objects_are_got_then_it_stays_and_they_come(
    slow, tmp_path
):
    """The segment that tells a time is there when the one with the last change before is got."""
    (tmp_path / "got" / "larger").write_bytes(bytes(2000))
    slow('echo more >>"$target/segment"').get_all(["segment"], tmp_path / "got", 1000)
    assert {path.name for path in (tmp_path / "got").iterdir()} == {"larger", "segment"}


def test_given_the_manifests_of_years_when_mirrored_then_waited_for_while_more_come(
    slow, tmp_path
):
    """Actions read all of them each time: none could list or restore a backup any more."""
    slow('echo more >"$target/$part.json"').mirror("*.json", tmp_path / "got", 1000)
    assert len(list((tmp_path / "got").iterdir())) == 6


def test_given_a_manifest_that_comes_byte_by_byte_when_mirrored_then_given_up(slow, tmp_path):
    with pytest.raises(RemoteError, match="did not answer within"):
        slow('printf x >>"$target/a.json"').mirror("*.json", tmp_path / "got", 1000)


def test_given_many_objects_when_no_byte_moves_then_given_up(slow, tmp_path):
    with pytest.raises(RemoteError, match="did not answer within") as refused:
        slow(":").get_all(["segment"], tmp_path / "got", 1000)
    assert refused.value.kind is error_map.Kind.TIMEOUT


@pytest.mark.parametrize(
    ("said", "kind"),
    [
        ("write /proc/self/fd/5/b.json: no space left on device", error_map.Kind.FULL),
        ("ExpiredToken: The provided token has expired", error_map.Kind.CREDENTIALS),
    ],
)
def test_given_a_cause_that_keeps_out_whatever_is_new_when_mirrored_then_refused(
    slow, tmp_path, said, kind
):
    """The newest backup would be missing without a word, and an older one restored."""
    (tmp_path / "got" / "a.json").write_text("read before")
    with pytest.raises(RemoteError) as refused:
        slow(f"echo '{said}' >&2; exit 1").mirror("*.json", tmp_path / "got", 1000)
    assert refused.value.kind is kind


def test_given_one_object_that_may_not_be_read_when_mirrored_then_the_others_are_there(
    slow, tmp_path
):
    (tmp_path / "got" / "a.json").write_text("read before")
    slow("echo 'AccessDenied: b.json' >&2; exit 1").mirror("*.json", tmp_path / "got", 1000)


@pytest.mark.parametrize("gets_on", [True, False])
def test_given_a_connection_that_breaks_again_and_again_when_got_then_on_while_bytes_come(
    tmp_path, monkeypatch, gets_on
):
    """A large backup takes hours, and what was fetched of it is lost when that is given up."""
    monkeypatch.setattr(rclone.time, "sleep", lambda _: None)
    program, size = tmp_path / "rclone", 6 << 20
    part = f"head -c {1 << 20} /dev/zero;" if gets_on else ""
    program.write_text(f"#!/bin/sh\n{part} echo 'connection reset by peer' >&2; exit 1\n")
    program.chmod(0o755)
    remote = rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)
    if gets_on:
        remote.get("a.db", tmp_path / "got", size)
        assert (tmp_path / "got").stat().st_size == size
    else:
        with pytest.raises(RemoteError):
            remote.get("a.db", tmp_path / "got", size)


def test_given_a_segment_that_comes_in_part_when_looked_at_then_it_is_not_called_damaged(
    slow, tmp_path
):
    """Who hears that removes it, and it was the newest that the archive had."""
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32, size=100)
    with pytest.raises(RemoteError, match="ends after 6 of 100 bytes"):
        archive.Archive(slow("printf x"), "here").is_whole(segment, tmp_path / "segment")


def test_given_a_store_that_tells_no_sizes_when_a_segment_does_not_end_then_given_up(
    tmp_path, monkeypatch
):
    """It would fill the disk of the unit that archives."""
    monkeypatch.setattr(archive, "_LARGEST", 100)
    program = tmp_path / "rclone"
    asked = 'until [ $# = 0 ] || [ "$1" = --count ]; do shift; done'
    program.write_text(f'#!/bin/sh\n{asked}\nhead -c "${{2:-1000}}" /dev/zero\n')
    program.chmod(0o755)
    remote = rclone.Remote(remote_settings.from_config(str(tmp_path), ""), program)
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32, size=-1)
    with pytest.raises(RemoteError, match="longer than its 100 bytes"):
        archive.Archive(remote, "here").is_whole(segment, tmp_path / "segment")


def test_given_a_store_that_tells_no_sizes_when_segments_are_got_then_they_come(slow, tmp_path):
    digest = hashlib.sha256(b"more\n" * 6).hexdigest()[:32]
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, digest, size=-1)
    recorded = archive.Archive(slow(f'echo more >>"$target/{segment.file}"'), "here")
    assert recorded.get([segment], tmp_path / "got") == [tmp_path / "got" / segment.file]
