"""What `rotate-ca` reports before it starts."""

from __future__ import annotations

import dataclasses
import pathlib
import time
from typing import Any

import pytest

from cluster.model import generation, rotation_record
from cluster.model.generation import Generation
from cluster.model.rotation_record import Rotation
from cluster.model.unit_record import Unit
from commands.security import rotate_ca
from support import fake_unit
from tls import issued
from tls.ca import ClusterCAs
from tls.issued import IssuedCertificate

RECORD = Generation(1, "one", generation.Source.NEW, (), confirmed=True)


@dataclasses.dataclass
class Peers(fake_unit.Peers):
    """A peer relation with the CAs and the issued client certificates."""

    ours: ClusterCAs = dataclasses.field(default_factory=lambda: ClusterCAs.create("etcd"))
    handed: str = ""

    def authorities(self) -> ClusterCAs:
        return self.ours

    def client_certificates(self) -> tuple[str, ...]:
        return (self.handed,)

    def revoked(self) -> str:
        return ""


def unit(folder: pathlib.Path, **known: Any) -> fake_unit.Unit:
    """Return one of three units. The client CA has signed its server certificate."""
    others = tuple(Unit(f"etcd/{n}") for n in (1, 2))
    peers = Peers(**{"record": RECORD, "others": others, "published": Unit("etcd/0"), **known})
    made = fake_unit.create(folder, peers)
    for name, signer in (
        ("peer", peers.ours.peer),
        ("founder", peers.ours.peer),
        ("client", peers.ours.client),
        ("gateway", peers.ours.client),
        ("server", peers.ours.client),
    ):
        pair = signer.sign("root")
        made.certificates.publish(name, pair.cert, pair.key, signer.ca)
    return made


def test_peer_rotation_affects_no_clients(tmp_path):
    effects = rotate_ca.describe_rotation(unit(tmp_path), "peer")
    assert "client-restarts" not in effects and ": peer, founder." in effects["certificates"]
    assert effects["restarts"].startswith("6:")
    assert effects["clients"].startswith("none:")


def test_client_rotation_lists_issued_certificates(tmp_path):
    now, ours = int(time.time()), ClusterCAs.create("etcd")
    known, other = rotation_record.short_fingerprint(ours.client.fingerprint), "0123456789abcdef"
    handed = [
        IssuedCertificate("ab", "operator", now - 12 * 86400 - 60, now + 86400, "etcd/0", known),
        IssuedCertificate("cd", "gone", now - 60, now + 86400, "etcd/1", other),
    ]
    node = unit(tmp_path, ours=ours, handed=issued.to_text(handed))
    found = rotate_ca.describe_rotation(node, "client")
    assert ": server, client, gateway." in found["certificates"]
    _, deadline, *people = found["clients"].splitlines()
    assert "gives you 1d " in deadline
    assert "gives you 1d " in found["client-restarts"]
    assert people == ["operator, 12 days old, serial ab"]
    assert "db relation" not in str(found)


def test_client_rotation_reports_when_no_certificate_needs_reissue(tmp_path):
    assert rotate_ca.describe_rotation(unit(tmp_path), "client")["clients"].startswith("none:")


@pytest.mark.parametrize(
    ("known", "why"),
    [
        ({"rotating": (Rotation("client", "a", "b"),)}, "client CA"),
        ({"rotating": (Rotation("peer", "a", "b"),)}, ""),
        ({}, ""),
    ],
)
def test_rotation_waits_only_for_the_same_ca(tmp_path, known, why):
    found = rotate_ca.blocking_reason(unit(tmp_path, **known).peers, "client")
    assert why in found
    assert bool(why) is bool(found)
