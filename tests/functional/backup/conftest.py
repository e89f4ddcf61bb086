"""Fixtures for the backup tests. Each server runs until its test module ends."""

import shutil
import subprocess
import time
from typing import TYPE_CHECKING

import backup_parts as parts
import pytest
import store_proxy
import store_rules

from backup.remote import rclone
from backup.remote import settings as remote_settings
from etcd.server import service
from etcd.server.temporary import TemporaryMember
from functional import minors, signing
from machine import processes
from support import marks, needs

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Callable, Iterator

    from etcd.client.api import Client


@pytest.fixture(autouse=True)
def worker(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run rclone as an unprivileged user, as on a unit."""
    monkeypatch.setattr(processes, "WORKER", "nobody")


@pytest.fixture(autouse=True)
def _store_rules(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """Fail a test that breaks one of `store_rules`."""
    buckets = []
    if "bucket" in request.fixturenames:
        server = request.getfixturevalue("s3_server")
        buckets.append(server.folder / request.getfixturevalue("bucket_name"))
    if "tmp_path" in request.fixturenames:
        request.getfixturevalue("tmp_path")  # A local remote there must outlast the check.
    clear_text = store_rules.NoClearText(monkeypatch, buckets)
    denied_writes = store_rules.NoDeniedWrite().install(monkeypatch)
    yield
    assert not [*clear_text.find_violations(), *denied_writes]


def _use_rclone(build: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """Put one build of rclone first on the PATH: `debian`, or `latest` from the environment."""
    if build == "debian":
        needs.require("rclone from apt")
        monkeypatch.setattr(processes, "PATH", f"{parts.DEBIAN_RCLONE.parent}:{processes.PATH}")
    return build


@pytest.fixture(
    params=marks.quick_first(["debian", "latest"], 1 if needs.is_met("rclone from apt") else 2)
)
def rclone_build(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a test with the rclone that units have, and in the slow suite with the latest too.

    On a host without the former, `make test` uses the latest.
    """
    return _use_rclone(request.param, monkeypatch)


@pytest.fixture(params=["latest", pytest.param("debian", marks=pytest.mark.slow)])
def also_debian_rclone(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Run a test with the latest rclone, and in the slow suite with the distribution's too."""
    return _use_rclone(request.param, monkeypatch)


@pytest.fixture
def leased(monkeypatch: pytest.MonkeyPatch) -> str:
    """Return a key, and make each temporary etcd wait at its start until that key has expired."""
    key, healthy = "/leased", TemporaryMember.await_healthy

    def late(member: TemporaryMember, online: Client, check: Callable[[], object]) -> None:
        healthy(member, online, check)
        while online.get(key):
            time.sleep(0.1)

    monkeypatch.setattr(TemporaryMember, "await_healthy", late)
    return key


@pytest.fixture(scope="session")
def authority(tmp_path_factory: pytest.TempPathFactory) -> signing.Authority:
    return signing.Authority(tmp_path_factory.mktemp("authority"), "test")


@pytest.fixture(scope="session")
def s3_server(
    tmp_path_factory: pytest.TempPathFactory, authority: signing.Authority
) -> Iterator[parts.S3Server]:
    server = parts.s3_server(tmp_path_factory.mktemp("s3"), authority)
    yield server
    parts.end(server.process)


@pytest.fixture
def bucket_name(request: pytest.FixtureRequest) -> str:
    return "b" + str(abs(hash(request.node.nodeid)))


@pytest.fixture
def bucket(s3_server: parts.S3Server, bucket_name: str) -> str:
    (s3_server.folder / bucket_name).mkdir()
    return bucket_name


@pytest.fixture
def proxy(s3_server: parts.S3Server) -> Iterator[parts.FaultProxy]:
    proxy = parts.FaultProxy(s3_server.port)
    yield proxy
    proxy.close()


@pytest.fixture
def odd(
    s3_server: parts.S3Server, authority: signing.Authority
) -> Iterator[store_proxy.StoreProxy]:
    """A proxy in front of the S3 server that responds as other stores do."""
    made = store_proxy.StoreProxy(s3_server.port, authority)
    yield made
    made.close()


@pytest.fixture
def s3(s3_server: parts.S3Server, bucket: str) -> rclone.Remote:
    return rclone.Remote(parts.s3_settings(bucket, s3_server.port, s3_server.ca))


@pytest.fixture(scope="session")
def swift_server(
    tmp_path_factory: pytest.TempPathFactory, authority: signing.Authority
) -> Iterator[parts.Swift]:
    server = parts.swift(tmp_path_factory.mktemp("swift"), authority)
    yield server
    server.end()


@pytest.fixture
def swift(swift_server: parts.Swift, bucket_name: str) -> rclone.Remote:
    made = rclone.Remote(
        parts.s3_settings(
            bucket_name,
            swift_server.port,
            swift_server.ca,
            access_key=parts.SWIFT_KEY,
            secret_key=parts.SWIFT_SECRET,
        )
    )
    made.check()
    return made


@pytest.fixture
def local(tmp_path: pathlib.Path) -> rclone.Remote:
    folder = tmp_path / "disk"
    folder.mkdir()
    config = f"[disk]\ntype = alias\nremote = {folder}\n"
    return rclone.Remote(remote_settings.from_config("disk:backups", config))


@pytest.fixture
def full_disk(tmp_path: pathlib.Path) -> Iterator[pathlib.Path]:
    """A disk of 1 MiB."""
    needs.require("permission to mount")
    small = tmp_path / "small"
    small.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", "size=1m", "none", str(small)]
    subprocess.run(command, check=True, timeout=10)
    yield small
    subprocess.run(["umount", str(small)], check=True, timeout=10)


@pytest.fixture
def crypt(tmp_path: pathlib.Path) -> rclone.Remote:
    folder = tmp_path / "crypted"
    folder.mkdir()
    obscured = subprocess.run(
        [shutil.which("rclone") or "rclone", "obscure", "-"],
        input="a long pass phrase",
        capture_output=True,
        text=True,
        check=True,
        timeout=20,
    ).stdout.strip()
    config = f"[secret]\ntype = crypt\nremote = {folder}\npassword = {obscured}\n"
    return rclone.Remote(remote_settings.from_config("secret:", config))


@pytest.fixture
def encrypted(s3: rclone.Remote) -> rclone.Remote:
    return parts.with_passphrase(s3, "a long pass phrase")


@pytest.fixture(params=["s3", "swift", "crypt", "local", "encrypted"])
def any_remote(request: pytest.FixtureRequest) -> rclone.Remote:
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="session")
def etcd(
    tmp_path_factory: pytest.TempPathFactory, authority: signing.Authority
) -> Iterator[TemporaryMember]:
    (started,) = parts.cluster(tmp_path_factory.mktemp("etcd"), authority)
    yield started
    started.stop()


@pytest.fixture(scope="module", params=minors.ASKED or None, ids=lambda folder: folder.name)
def three(
    request: pytest.FixtureRequest,
    tmp_path_factory: pytest.TempPathFactory,
    authority: signing.Authority,
) -> Iterator[list[TemporaryMember]]:
    """A three-member cluster of the installed etcd, or of each requested release."""
    with pytest.MonkeyPatch.context() as patch:
        minors.install(patch, getattr(request, "param", service.INSTALLED))
        started = parts.cluster(tmp_path_factory.mktemp("three"), authority, members=3)
        yield started
        for each in started:
            each.stop()
