"""Reading a peer's generation, and stopping the local etcd when a newer one is served."""

from __future__ import annotations

import contextlib
import errno
import os
import pathlib
import shlex
import socket
import ssl
import subprocess
import threading
import time
from typing import TYPE_CHECKING

import pytest

import errors
from backup import keeper_files
from backup.keeper_files import KnownPeers
from cluster.model import generation, rotation_record, unit_record
from cluster.model.generation import Generation, InitialMember
from cluster.model.view import Fenced, Member
from etcd.datadir import stamp
from etcd.datadir.root import DataRoot
from etcd.datadir.stamp import FenceRecord, Stamp
from hook.backups import fencing
from keeper import fencing as keeper_fencing
from keeper import systemd_unit
from keeper.fencing import FenceGuard
from support import keeper_config
from support.any_record import replace
from tls import ca, generation_uri, store
from tls.ca import CA, ClusterCAs
from tls.generation_uri import GenerationId

if TYPE_CHECKING:
    from collections.abc import Iterator

OURS = CA.create("peer CA")
TOKEN, LATER = "0123456789abcdef", "fedcba9876543210"


def certificate(folder: pathlib.Path, *uris: str, signer: CA = OURS):
    """Write a peer certificate as the charm does, and return its directory."""
    pair = signer.sign("etcd-0", ["127.0.0.1"], uris=uris)
    disk = store.Store(folder, owner=None)
    disk.publish("peer", signer.with_links(pair.cert), pair.key, signer.ca)
    return disk.path("peer")


class Peer:
    """The peer port of another member: a TLS server that wants a peer's certificate."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
        self.context.load_verify_locations(folder / "ca.pem")
        self.context.verify_mode = ssl.CERT_REQUIRED
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"https://127.0.0.1:{self.listener.getsockname()[1]}"
        self.asked = 0
        self.thread = threading.Thread(target=self.serve, daemon=True)
        self.thread.start()

    def serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                raw, _ = self.listener.accept()
                with raw, contextlib.suppress(OSError):
                    raw.settimeout(5)
                    with self.context.wrap_socket(raw, server_side=True) as peer:
                        self.asked += 1
                        peer.recv(4096)
                        peer.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.thread.join(10)


@pytest.fixture
def peers(tmp_path: pathlib.Path) -> Iterator[list[Peer]]:
    made: list[Peer] = []
    yield made
    for peer in made:
        peer.close()


def serving(peers: list[Peer], tmp_path: pathlib.Path, number: int, token: str, **signer) -> Peer:
    """Start peers that serve a given generation. With 0, the certificate names none."""
    uris = [GenerationId.of(number, token).uri] if number else []
    peers.append(Peer(certificate(tmp_path / f"peer-{len(peers)}", *uris, **signer)))
    return peers[-1]


# The generation in a certificate


@pytest.mark.parametrize(
    ("uris", "found"),
    [
        ([], GenerationId()),
        (["https://example.org/1"], GenerationId()),
        (["urn:etcd-charm:generation:x:01"], GenerationId()),
        (["xurn:etcd-charm:generation:7:01"], GenerationId()),
        (["urn:other", "urn:etcd-charm:generation:7:01234567"], GenerationId(7, "01234567")),
    ],
)
def test_generation_is_parsed_from_uris(uris, found):
    assert GenerationId.read(uris) == found


def test_generation_is_replaced_only_by_newer_data():
    first, later = GenerationId.of(7, TOKEN), GenerationId.of(8, LATER)
    assert GenerationId.read([first.uri]) == first
    assert later.replaces(first)
    assert not first.replaces(later)
    assert not first.replaces(first)
    assert not GenerationId.of(9, TOKEN).replaces(first)  # rolled back: the same data
    assert not GenerationId().replaces(first)


def test_only_trusted_peers_are_counted(peers, tmp_path):
    own = certificate(tmp_path / "own")
    later, silent = serving(peers, tmp_path, 8, LATER), serving(peers, tmp_path, 0, "")
    foreign = serving(peers, tmp_path, 9, LATER, signer=CA.create("another cluster's"))
    with socket.create_server(("127.0.0.1", 0)) as deaf:  # a paused machine: it only accepts
        paused = f"https://127.0.0.1:{deaf.getsockname()[1]}"
        began = time.monotonic()
        found = generation_uri.probe_peers(
            [later.url, silent.url, foreign.url, paused, "https://127.0.0.1:1", "https://[::"],
            own,
            timeout=0.5,
        )
        assert time.monotonic() - began < 5
    assert found == {later.url: GenerationId.of(8, LATER), silent.url: GenerationId()}


def rotated(ca: CA, times: int) -> CA:
    """Return the peer CA after complete rotations, each stage stored as the secret stores it."""
    both = ClusterCAs(ca, OURS)
    for stage in (None, *rotation_record.ORDER[rotation_record.PEER]) * times:
        content = both.rotated(rotation_record.PEER, stage, "etcd", time.time()).to_secret()
        both = ClusterCAs.from_secret(content)
    return both.peer


TLS_VERSIONS = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])


@TLS_VERSIONS
@pytest.mark.parametrize("rotations", [1, ca.MAX_LINKS])
def test_generation_is_read_across_ca_rotations(peers, tmp_path, rotations, version):
    later = serving(peers, tmp_path, 8, LATER, signer=rotated(OURS, rotations))
    later.context.maximum_version = version
    found = generation_uri.probe_peers([later.url], certificate(tmp_path / "own"))
    assert found == {later.url: GenerationId.of(8, LATER)}
    assert later.asked == 0, "the peer rejected the old certificate"


@TLS_VERSIONS
def test_unverified_certificate_is_ignored(peers, tmp_path, version):
    current = rotated(OURS, 1)
    same_name = CA.create("peer CA")
    signers = [
        OURS,  # retired
        rotated(same_name, 1),  # the CA of another cluster, with its own link certificates
        replace(same_name, links=rotated(current, 1).links),  # with copied link certificates
    ]
    for signer in signers:
        serving(peers, tmp_path, 8, LATER, signer=signer).context.maximum_version = version
    own = certificate(tmp_path / "own", signer=current)
    assert generation_uri.probe_peers([peer.url for peer in peers], own) == {}


def test_tls_alert_without_certificate_is_ignored(peers, tmp_path):
    later = serving(peers, tmp_path, 8, LATER)
    later.context.maximum_version = ssl.TLSVersion.TLSv1_2
    later.context.set_ciphers("ECDHE-RSA-AES128-GCM-SHA256")  # unusable with its EC key
    assert generation_uri.probe_peers([later.url], certificate(tmp_path / "own")) == {}


# The keeper


class Unit:
    """A machine with data of generation 7, its etcd, and the keeper's guard."""

    def __init__(self, at: pathlib.Path) -> None:
        self.home = at / "unit-etcd-0"
        self.home.mkdir()
        self.root = DataRoot(at / "data", owner=None)
        self.root.create_current(Stamp(TOKEN, 7, None, "etcd-0"))
        self.runs, self.triggered, self.removed = True, 0, False
        self.config = keeper_config.build(local="https://127.0.0.1:1", generation=7, token=TOKEN)
        self.write_peers()
        own = certificate(at / "own")
        self.guard = FenceGuard(self.trigger_hook, self.remove, own, lambda: self.runs, self.stop)

    def check(self) -> float:
        return self.guard.check(keeper_files.INPUTS.read())

    def remove(self) -> None:
        assert not self.runs, "etcd must stop before the keeper does"
        self.removed = True

    def write_peers(self, *urls: str, former: tuple[str, ...] = ()) -> None:
        members, old = dict.fromkeys(urls, "etcd/1"), dict.fromkeys(former, "etcd/2")
        written = KnownPeers(str(self.home), str(self.root.path), members, old)
        keeper_config.write(keeper_files.INPUTS.path, self.config, peers=written)

    def trigger_hook(self) -> None:
        self.triggered += 1

    def stop(self) -> None:
        assert self.root.read_fence(), "systemd would start it again"
        self.runs = False


@pytest.fixture
def unit(tmp_path: pathlib.Path) -> Unit:
    return Unit(tmp_path)


def test_newer_generation_stops_etcd(unit, peers, tmp_path):
    later = serving(peers, tmp_path, 8, LATER)
    unit.write_peers("https://127.0.0.1:1", former=(later.url,))
    assert unit.check() == keeper_fencing.DEGRADED_INTERVAL
    assert not unit.runs
    assert unit.triggered == 1
    found = unit.root.read_fence()
    assert found is not None
    assert (found.number, found.where) == (8, later.url)
    assert unit.root.inspect_disk().fenced == Fenced(0, "")  # etcd never ran on this data
    asked = later.asked
    unit.check()
    assert later.asked == asked, "no peer is probed while etcd is stopped"


@pytest.mark.parametrize(
    ("number", "token"), [(7, TOKEN), (9, TOKEN), (6, LATER), (0, "")], ids=str
)
def test_etcd_runs_without_newer_generation(unit, peers, tmp_path, number, token):
    unit.write_peers(serving(peers, tmp_path, number, token).url)
    assert unit.check() == keeper_fencing.NORMAL_INTERVAL
    assert unit.runs
    assert unit.root.read_fence() is None


def test_rolled_back_data_is_not_fenced(unit, peers, tmp_path):
    rolled_back = GenerationId.of(9, TOKEN)
    certificate(tmp_path / "own", rolled_back.uri)
    unit.write_peers(serving(peers, tmp_path, 8, LATER).url)
    unit.check()
    assert unit.runs
    unit.write_peers(serving(peers, tmp_path, 10, LATER).url)
    unit.check()
    assert not unit.runs


def test_former_members_are_asked_only_while_a_member_does_not_respond(unit, peers, tmp_path):
    member, later = serving(peers, tmp_path, 7, TOKEN), serving(peers, tmp_path, 8, LATER)
    unit.write_peers(member.url, former=(later.url,))
    assert unit.check() == keeper_fencing.NORMAL_INTERVAL
    assert later.asked == 0
    unit.write_peers(member.url, "https://127.0.0.1:1", former=(later.url,))
    assert unit.check() == keeper_fencing.DEGRADED_INTERVAL
    assert not unit.runs


def test_newly_installed_data_is_not_fenced(unit, peers, tmp_path, monkeypatch):
    unit.write_peers(serving(peers, tmp_path, 8, LATER).url)
    ask = generation_uri.probe_peers

    def swap(*arguments):
        unit.root.move_aside("replaced")
        unit.root.create_current(Stamp(LATER, 8, None, "etcd-0"))
        return ask(*arguments)

    monkeypatch.setattr(generation_uri, "probe_peers", swap)
    unit.check()
    assert unit.runs
    assert unit.root.read_fence() is None


def test_data_being_replaced_is_not_fenced(unit, peers, tmp_path, monkeypatch):
    """The old data has been moved aside, and the new data is not in place yet."""
    unit.write_peers(serving(peers, tmp_path, 8, LATER).url)
    fenced, stopped = DataRoot.fence, []

    def fence_late(root, *arguments):
        root.move_aside("replaced")
        return fenced(root, *arguments)

    monkeypatch.setattr(DataRoot, "fence", fence_late)
    unit.guard._stop_etcd = lambda: stopped.append(True)
    unit.check()
    assert not stopped


def test_removed_unit_stops_etcd_and_keeper(unit, monkeypatch):
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    unit.home.rmdir()
    assert unit.check() == keeper_fencing.REMOVAL_GRACE
    assert unit.runs
    now += keeper_fencing.REMOVAL_GRACE
    assert not unit.removed
    unit.check()
    assert unit.removed
    assert not unit.runs
    found = unit.root.read_fence()
    assert found is not None
    assert found.number == 0


def test_briefly_missing_unit_directory_does_not_stop_etcd(unit, monkeypatch):
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    unit.home.rmdir()
    unit.check()
    unit.home.mkdir()
    unit.check()
    unit.home.rmdir()
    now += keeper_fencing.REMOVAL_GRACE
    unit.check()
    assert unit.runs
    assert unit.root.read_fence() is None


def test_unreadable_directory_does_not_count_as_unit_removal(unit, monkeypatch):
    seen = os.stat

    def stumbles(path, **how):
        if str(path) == str(unit.home):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return seen(path, **how)

    monkeypatch.setattr(os, "stat", stumbles)
    monkeypatch.setattr(pathlib.Path, "is_dir", os.path.isdir)  # as in Python 3.14 and later
    monkeypatch.setattr(keeper_fencing, "REMOVAL_GRACE", 0.0)
    for _ in range(2):
        with pytest.raises(OSError, match="Input/output error"):
            unit.check()
    assert unit.runs


def test_etcd_stops_even_if_fence_file_cannot_be_written(unit, peers, tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(28, "No space left on device")

    stopped = []
    monkeypatch.setattr(DataRoot, "fence", refuse)
    unit.guard._stop_etcd = lambda: stopped.append(True)
    unit.write_peers(serving(peers, tmp_path, 8, LATER).url)
    unit.check()
    assert stopped


@pytest.mark.parametrize("text", ["", "{", "[]", '{"home": 1}'])
def test_unconfigured_guard_does_nothing(unit, text):
    keeper_files.INPUTS.path.write_text(text)
    assert unit.check() == keeper_fencing.NORMAL_INTERVAL
    keeper_files.INPUTS.path.unlink()
    assert unit.check() == keeper_fencing.NORMAL_INTERVAL
    assert unit.runs


# The data


def began(root: DataRoot) -> None:
    """Make the data look as if etcd has run on it."""
    wal = root.etcd_dir / "member" / "wal"
    wal.mkdir(parents=True)
    (wal / "0.wal").write_bytes(b"x")


def test_fence_is_reported_until_next_start(unit):
    began(unit.root)
    assert unit.root.inspect_disk().fenced == Fenced(0, "")
    assert unit.root.fence(TOKEN, FenceRecord(8, "https://x:2380", "now"))
    assert unit.root.inspect_disk().fenced == Fenced(8, "https://x:2380")
    unit.root.unfence()
    assert unit.root.inspect_disk().fenced == Fenced(0, "")


def test_empty_fence_file_still_fences(unit):
    began(unit.root)
    stamp.FENCE_FILE.inside(unit.root.current).path.touch()
    assert unit.root.inspect_disk().fenced == Fenced(8, "")


def test_replacement_data_is_not_fenced(unit):
    unit.root.fence(TOKEN, FenceRecord(8, "", ""))
    assert unit.root.move_aside("replaced")
    unit.root.create_current(Stamp(LATER, 8, None, "etcd-0"))
    assert unit.root.read_fence() is None


# The charm


class Node:
    """The attributes of a hook's context that the fencing code reads."""

    member, unit, peer_url = "etcd-0", "etcd/0", "https://a:2380"

    def __init__(self, at: pathlib.Path) -> None:
        self.root = DataRoot(at)
        self.peers = self
        self.others: tuple[unit_record.Unit, ...] = ()
        self.members = None

    def units(self) -> tuple[unit_record.Unit, ...]:
        return (unit_record.Unit("etcd/0", peer_url="https://a:2380"), *self.others)

    def generation(self) -> Generation:
        initial_members = tuple(
            InitialMember(f"etcd/{n}", f"https://{u}:2380") for n, u in enumerate("abc")
        )
        return Generation(1, TOKEN, generation.Source.NEW, initial_members)

    def proposal(self) -> None:
        return None

    def sees(self, *members: tuple[str, str]) -> None:
        found = tuple(Member(n, name, (url,)) for n, (name, url) in enumerate(members))
        self.members = found


def test_former_members_are_remembered(tmp_path, monkeypatch):
    node = Node(tmp_path)
    node.sees(("etcd-0", "https://a:2380"), ("etcd-1", "https://b:2380"), ("", "https://d:2380"))
    fencing.write_fence_config(node)
    known = keeper_files.INPUTS.read().peers
    assert known is not None
    assert known.members == {"https://b:2380": "etcd/1", "https://d:2380": "a new member"}
    assert known.former == {"https://c:2380": "etcd/2"}
    node.sees(("etcd-0", "https://a:2380"))
    fencing.write_fence_config(node)
    node.members = None  # without quorum, the last member list stays
    fencing.write_fence_config(node)
    known = keeper_files.INPUTS.read().peers
    assert known is not None
    assert not known.members
    assert set(known.peers) == {"https://b:2380", "https://c:2380", "https://d:2380"}


def test_unprintable_peer_url_leaves_the_inputs_readable(tmp_path):
    node = Node(tmp_path)
    node.sees(("etcd-0", "https://a:2380"), ("", "https://\u200b:2380"), ("", "https://d:2380"))
    fencing.write_fence_config(node)
    assert list(keeper_files.INPUTS.load().peers.members) == ["https://d:2380"]


def test_read_error_keeps_former_members(tmp_path, monkeypatch):
    """Former members may still run, and a restored cluster accepts clients only after all stop."""
    before = KnownPeers("/home", "/root", {}, {"https://z:2380": "etcd/9"})
    keeper_files.update(keeper_files.INPUTS, peers=before)
    read = pathlib.Path.read_bytes

    def stumbles(
        path: pathlib.Path,
    ) -> bytes:
        if path == keeper_files.INPUTS.path:
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        return read(path)

    monkeypatch.setattr(pathlib.Path, "read_bytes", stumbles)
    for poll in (fencing.write_fence_config, fencing.old_members_still_serving):
        with contextlib.suppress(errors.UnreadableError):
            assert poll(Node(tmp_path)) is None, "a read error must not count as an empty list"
    monkeypatch.setattr(pathlib.Path, "read_bytes", read)
    assert keeper_files.INPUTS.read().peers == before


def test_newest_former_members_are_kept(tmp_path, monkeypatch):
    node = Node(tmp_path)
    node.sees(("etcd-0", "https://a:2380"))
    for number in range(1, 60):
        node.others = (unit_record.Unit(f"etcd/{number}", peer_url=f"https://n{number}:2380"),)
        fencing.write_fence_config(node)
    known = keeper_files.INPUTS.read().peers
    assert known is not None
    assert "https://n59:2380" in known.former
    assert len(known.former) <= 24


def test_old_member_is_reported_until_it_stops(tmp_path, peers, monkeypatch):
    old, new = serving(peers, tmp_path, 7, TOKEN), serving(peers, tmp_path, 8, LATER)
    unknown = serving(peers, tmp_path, 0, "")
    known = KnownPeers("/home", "/root", {}, dict.fromkeys([old.url, new.url, unknown.url], "o/1"))
    keeper_files.update(keeper_files.INPUTS, peers=known)
    node = Node(tmp_path)
    node.certificates = store.Store(tmp_path / "own", owner=None)
    certificate(tmp_path / "own")
    record = Generation(8, LATER, generation.Source.SURVIVOR, ())
    monkeypatch.setattr(node, "generation", lambda: record)
    assert fencing.old_members_still_serving(node) == (
        f"o/1 at {old.url.removeprefix('https://')}",
    )
    old.close()
    peers.remove(old)
    assert fencing.old_members_still_serving(node) == ()


def test_probe_without_certificate_finds_no_member(tmp_path, monkeypatch):
    known = KnownPeers("/home", "/root", {"https://127.0.0.1:1": "o/1"}, {})
    keeper_files.update(keeper_files.INPUTS, peers=known)
    node = Node(tmp_path)
    node.certificates = store.Store(tmp_path / "none", owner=None)
    assert fencing.old_members_still_serving(node) == ()


# systemd


@pytest.mark.parametrize("there", [True, False, None])
def test_systemd_stops_etcd_of_removed_unit(tmp_path, monkeypatch, there):
    monkeypatch.setattr(systemd_unit, "_REMOVAL_GRACE", 0)
    charm = tmp_path / "unit-etcd-0" / "charm"
    if there:
        charm.parent.mkdir()
    elif there is None:  # an error that does not show that the unit is gone
        charm.parent.symlink_to(charm.parent.name)
        charm = charm.parent / "unit-etcd-0" / "charm"
    log_file = tmp_path / "calls"
    systemctl = tmp_path / "systemctl"
    systemctl.write_text(f'#!/bin/sh\necho "$@" >> {log_file}\n')
    systemctl.chmod(0o755)
    text = systemd_unit.unit_text(charm, 1 << 30, str(tmp_path / "data" / "backup"))
    # The marker is written beside the data.
    assert f"ReadWritePaths=-{tmp_path / 'data'}" in text.splitlines()
    (line,) = [x for x in text.splitlines() if x.startswith("ExecStopPost=-")]
    command = shlex.split(line.removeprefix("ExecStopPost=-"))
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    subprocess.run(command, env=environment, check=True, timeout=20)
    reported = log_file.read_text() if log_file.exists() else ""
    clean = "stop --no-block etcd.service\nstart --no-block etcd-orphaned.service\n"
    assert reported == (clean if there is False else "")


def test_unusual_member_name_is_accepted(tmp_path):
    peers = {"https://198.18.0.2:2380": "two\nlines", "https://198.18.0.3:2380": "etcd/1"}
    for known in (
        KnownPeers("/home", "/root", peers, {}),
        KnownPeers("/home", "/root", {}, peers),
    ):
        keeper_files.update(keeper_files.INPUTS, peers=known)
        read = keeper_files.INPUTS.read().peers
        assert read and read.peers.keys() == peers.keys()
