"""The certificate store on disk: versions, permissions and cached facts."""

from __future__ import annotations

import functools
import json
import os
import pathlib
import pwd
import subprocess
import sys
import threading

import pytest

from etcd.server import config as etcd_config
from tls import certificate, store
from tls.ca import CA, Pair


@functools.cache
def signer() -> CA:
    return CA.create("ca")


@functools.cache
def pairs() -> tuple[Pair, ...]:
    return tuple(signer().sign("etcd-0", ["127.0.0.1"]) for _ in range(4))


@pytest.fixture
def disk(tmp_path: pathlib.Path) -> store.Store:
    return store.Store(tmp_path / "tls", owner=None)


def publish(disk: store.Store, number: int = 0, name: str = "peer", ca: bytes = b"") -> bool:
    pair = pairs()[number]
    return disk.publish(name, pair.cert, pair.key, ca or signer().ca)


def names(disk: store.Store) -> set[str]:
    return {path.name for path in disk.path("peer").parent.iterdir()}


def test_empty_store_has_no_certificate(disk):
    assert disk.read("peer") is None
    assert disk.load("peer") is None
    assert not disk.has_pair("peer", b"", b"")


def test_publish_is_idempotent(disk):
    assert publish(disk)
    before = disk.path("peer").readlink()
    assert not publish(disk)
    assert disk.path("peer").readlink() == before
    assert disk.has_pair("peer", pairs()[0].cert, pairs()[0].key)


def test_changed_ca_bundle_is_published(disk):
    publish(disk)
    before = disk.load("peer")
    more = certificate.bundle(signer().ca, CA.create("new").ca)
    assert publish(disk, ca=more)
    after = disk.load("peer")
    assert before is not None
    assert after is not None
    assert before.ca_fingerprint != after.ca_fingerprint
    assert before.fingerprint == after.fingerprint


def test_only_two_versions_are_kept(disk):
    for number in range(4):
        publish(disk, number)
    assert names(disk) == {"peer", "peer-3", "peer-4"}
    assert disk.path("peer").readlink() == pathlib.Path("peer-4")


def test_interrupted_publish_is_cleaned_up(disk):
    publish(disk)
    half = disk.path("peer").parent / "peer-2"
    half.mkdir()
    (half / "cert.pem").write_text("half")
    (disk.path("peer").parent / ".peer.new").symlink_to("peer-2")
    assert disk.has_pair("peer", pairs()[0].cert, pairs()[0].key)
    assert publish(disk, 1)
    assert names(disk) == {"peer", "peer-1", "peer-3"}


def test_files_are_private_without_owner(disk):
    publish(disk)
    at = disk.path("peer")
    modes = {path.name: path.stat().st_mode & 0o777 for path in at.iterdir()}
    assert set(modes.values()) == {0o600} and len(modes) == 4
    assert at.stat().st_mode & 0o777 == 0o700


def ownership(disk: store.Store, name: str) -> set[tuple[int, int, int]]:
    at = disk.path(name)
    found = (path.stat() for path in (at, *at.iterdir()))
    return {(each.st_uid, each.st_gid, each.st_mode & 0o777) for each in found}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
def test_owner_reads_all_but_admin_keys(tmp_path):
    disk, group = store.Store(tmp_path / "tls", owner="nobody"), pwd.getpwnam("nobody").pw_gid
    publish(disk)
    assert ownership(disk, "peer") == {(0, group, 0o750), (0, group, 0o640)}
    for name in ("client", etcd_config.CLOSED_TLS):
        publish(disk, name=name)
        assert ownership(disk, name) == {(0, 0, 0o700), (0, 0, 0o600)}


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
@pytest.mark.parametrize("name", ["peer", "client"])
def test_files_of_earlier_revision_get_correct_ownership(tmp_path, name):
    disk = store.Store(tmp_path / "tls", owner="nobody")
    publish(disk, name=name)
    user, at = pwd.getpwnam("nobody"), disk.path(name).resolve()
    for path in (at, *at.iterdir()):
        os.chown(path, user.pw_uid, user.pw_gid)
    (tmp_path / "secret").write_text("root's")
    (at / "ca.pem").unlink()
    (at / "ca.pem").symlink_to(tmp_path / "secret")
    assert disk.read(name) is None and disk.load(name) is None
    assert publish(disk, name=name) and not publish(disk, name=name)
    assert {uid for uid, _, _ in ownership(disk, name)} == {0}


def test_invalid_publish_keeps_current_files(disk):
    publish(disk)
    with pytest.raises(certificate.CertificateError):
        disk.publish("peer", b"garbage", b"", signer().ca)
    with pytest.raises(certificate.CertificateError):
        disk.publish("peer", pairs()[1].cert, pairs()[1].key, CA.create("x").ca)
    assert disk.has_pair("peer", pairs()[0].cert, pairs()[0].key)
    assert names(disk) == {"peer", "peer-1"}


@pytest.mark.parametrize("damage", ["missing", "foreign", "garbage"])
def test_stale_cache_is_ignored(disk, damage):
    publish(disk)
    expected = disk.load("peer")
    facts = disk.path("peer") / "facts.json"
    if damage == "missing":
        facts.unlink()
    else:
        text = facts.read_text()
        facts.write_text(text.replace('"digest": "', '"digest": "0') if "f" in damage else "{")
    assert disk.load("peer") == expected


def test_chain_expiry_of_earlier_revision_is_fixed(disk):
    """An earlier revision stored the expiry of a trusted intermediate, and ignored the root."""
    publish(disk)
    expected, facts = disk.load("peer"), disk.path("peer") / "facts.json"
    stored = json.loads(facts.read_text())
    stored["chain_ends"] = stored.pop("ends_to_root") + 86400
    facts.write_text(json.dumps(stored))
    # `load` must be right by itself: if the CA does not respond, nothing is published again.
    assert disk.load("peer") == expected
    assert publish(disk) and not publish(disk)
    assert disk.load("peer") == expected


def test_damaged_certificate_counts_as_missing(disk):
    publish(disk)
    (disk.path("peer") / "cert.pem").write_text("garbage")
    assert disk.load("peer") is None
    assert publish(disk)
    assert disk.load("peer") is not None


def test_cached_load_does_not_import_cryptography(disk):
    publish(disk)
    code = (
        "import pathlib, sys, time; from tls import renewal, store;"
        "facts = store.Store(pathlib.Path(sys.argv[1]), owner=None).load('peer');"
        "assert facts and not renewal.needs_renewal(facts, time.time());"
        "sys.exit('cryptography' in sys.modules)"
    )
    path = f"{store.__file__.rpartition('/tls/')[0]}"
    done = subprocess.run(
        [sys.executable, "-c", code, str(disk.path("peer").parent)],
        env={"PYTHONPATH": path},
        check=False,
        timeout=60,
    )
    assert done.returncode == 0


@pytest.mark.parametrize("name", ["", "Peer", "../x", "a-b", "peer-1"])
def test_invalid_name_is_rejected(disk, name):
    with pytest.raises(ValueError, match="lower-case"):
        disk.path(name)


def test_reader_never_sees_a_mixed_version(disk):
    publish(disk, 0)
    good = {(pair.cert, pair.key, signer().ca) for pair in pairs()}
    seen: list[bool] = []
    stop = threading.Event()

    def read() -> None:
        while not stop.is_set():
            published = disk.read("peer")
            seen.append(published is None or published in good)

    reader = threading.Thread(target=read)
    reader.start()
    for number in range(60):
        publish(disk, number % 4)
    stop.set()
    reader.join(timeout=10)
    assert seen
    assert all(seen)
