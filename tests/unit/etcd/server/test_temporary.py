"""What root does in the folder of a proof, in which another user works on bytes from outside."""

from __future__ import annotations

from typing import TYPE_CHECKING

from etcd.server import service, temporary
from machine import files

if TYPE_CHECKING:
    import pathlib

    import pytest


def test_given_links_of_a_hostile_backup_when_its_etcd_starts_then_root_follows_none(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whatever the restore was made to do there, it ends with the user who ran it."""
    monkeypatch.setattr(service, "version", lambda: (3, 5, 16))
    place, secret = tmp_path / "proof" / "etcd", tmp_path / "secret"
    place.mkdir(parents=True)
    config = temporary.config("proof", place)
    secret.write_text("key")
    secret.chmod(0o600)
    for name in ("etcd.conf.yaml", "log", config.server_tls.key.name):
        (place / name).unlink(missing_ok=True)
        (place / name).symlink_to(secret)
    program = tmp_path / "etcd"
    program.write_text("#!/bin/sh\necho said\n")
    program.chmod(0o755)
    with files.folder(place) as folder:
        member = temporary.start(config, folder=folder, program=program)
        member.process.wait(10)
    assert secret.read_text() == "key"
    assert secret.stat().st_mode & 0o777 == 0o600
    assert member.log.read_text() == "said\n"
