"""Tests for copying an etcd release from a member to a new unit."""

from __future__ import annotations

import pathlib
import shutil

import pytest

import errors
from backup.remote import error_map
from backup.remote.error_map import RemoteError
from backup.restore import peer_transfer
from cluster.model.unit_record import ReleaseOffer
from etcd.release import staging
from etcd.server import service
from hook.lifecycle import release_transfer
from relations.peer import schema
from support import fake_unit, programs
from support.any_record import replace


class Network:
    """The files that are being served, by URL."""

    def __init__(self) -> None:
        self.served: dict[str, pathlib.Path] = {}

    def fetch(self, url: str, local: pathlib.Path, *_: object) -> None:
        if url not in self.served:
            raise RemoteError(error_map.Kind.UNREACHABLE, "it does not answer")
        shutil.copyfile(self.served[url], local)


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    made = Network()
    monkeypatch.setattr(peer_transfer, "fetch", made.fetch)
    monkeypatch.setattr(
        peer_transfer.Share, "start", lambda s: made.served.update({s.url: s.file})
    )
    monkeypatch.setattr(peer_transfer.Share, "stop", lambda _: made.served.clear())
    monkeypatch.setattr(service, "stop", lambda: None)
    return made


def machine(folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch, version: str) -> fake_unit.Unit:
    """Switch to a new fake machine that has this version of etcd installed."""
    for name in ("packaged", "bin"):
        (folder / name).mkdir(parents=True)
    for name in ("etcd", "etcdctl", "etcdutl"):
        (folder / "packaged" / name).write_bytes(programs.program(version))
        (folder / "packaged" / name).chmod(0o755)
    monkeypatch.setattr(service, "INSTALLED", folder / "lib" / "etcd")
    monkeypatch.setattr(staging, "COMMANDS", folder / "bin")
    monkeypatch.setattr(staging, "PACKAGED", folder / "packaged")
    staging.switch(staging.stage_packaged())
    return fake_unit.create(folder, fake_unit.Peers(address="127.0.0.1", bind="127.0.0.1"))


@pytest.fixture
def loan(
    network: Network, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> ReleaseOffer:
    """Return the release that a member with etcd 3.5 offers in its databag."""
    lender = machine(tmp_path / "member", monkeypatch, "3.5.35")
    release_transfer.serve_release(lender, staging.active())
    published = schema.decode_unit(
        "etcd/0", {"unit": schema.encode_unit(lender.state.me)}
    ).rollout.release_offer
    assert published is not None and published.url in network.served
    return published


def test_download_tries_next_member(
    loan: ReleaseOffer, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
):
    node = machine(tmp_path / "new", monkeypatch, "3.6.16")
    attached = staging.staged()
    release_transfer.fetch_release(node, (replace(loan, url="https://away:1/snapshot.db"), loan))
    assert (staging.active(), staging.staged()) == (loan.release, attached)
    assert service.version() == (3, 5, 35)
    assert not list(node.download_dir.iterdir())


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"sha256": "0" * 64}, "(?i:sha-?256)"),
        ({"release": "3.5.35-000000000000"}, "instead of 3.5.35-000000000000"),
        ({"url": "https://away:1/snapshot.db"}, "it does not answer"),
    ],
)
def test_bad_download_changes_nothing(
    loan: ReleaseOffer, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, wrong, why: str
):
    node = machine(tmp_path / "new", monkeypatch, "3.6.16")
    with pytest.raises(errors.InstallError, match=f"{why}.*or attach a release of 3.5.35"):
        release_transfer.fetch_release(node, (replace(loan, **wrong),))
    assert service.version() == (3, 6, 16)


@pytest.mark.usefixtures("loan")
def test_stopping_server_removes_tarball(network: Network):
    release_transfer.stop_serving()
    assert not network.served and not staging.transfer_tarball().exists()
