"""The leader of a primary or a standby: the real peer relation code, with Juju held in memory."""

from __future__ import annotations

import dataclasses
import time
import types
from typing import TYPE_CHECKING, Any

from hook.certificates import old_ca, operator_clients
from hook.certificates.manager import Keyring
from hook.standby import export_updates, publishing
from hook.standby.export import Export
from relations import certificates
from relations.peer import network
from relations.peer.relation import Peers
from support import fake_unit
from tls import certificate, issued
from tls.ca import Usage

if TYPE_CHECKING:
    import pathlib

    from backup.standby.updates import Update
    from tls.ca import CA, Pair

FOLDER = "here"
_LOOPBACK = "127.0.0.1"


@dataclasses.dataclass(frozen=True)
class _Entity:
    name: str


class Application:
    """An application with one unit and its own CAs."""

    def __init__(self, folder: pathlib.Path, name: str = "etcd") -> None:
        folder.mkdir(parents=True, exist_ok=True)
        app, unit = _Entity(name), _Entity(f"{name}/0")
        relation = types.SimpleNamespace(id=1, units=(), data={app: {}, unit: {}})
        self.model: Any = types.SimpleNamespace(
            name="prod", uuid="01234567", get_relation=lambda _: relation
        )
        charm: Any = types.SimpleNamespace(app=app, unit=unit, model=self.model)
        self.secrets: dict[str, dict[str, str]] = {}
        self.peers: Any = Peers(charm)
        self.peers._goals, self.peers._bags.is_leader = {unit.name: "active"}, lambda: True
        self.peers.secret = self.secrets.get
        self.peers.set_secret = lambda label, new: self.secrets.update({label: new}) or True
        self.peers.addresses = lambda: network.Addresses(*[_LOOPBACK] * 4, *[(_LOOPBACK,)] * 2)
        self.peers.ensure_authorities()
        self.node = fake_unit.create(folder, self.peers)

    def current(self) -> Export:
        return publishing.record_export(self.model, self.node, FOLDER)

    def export(self) -> Export:
        """Return what a standby reads from the result of `export-credentials`."""
        return Export.from_text(self.current().bounded().to_text())

    def update(self) -> Update:
        return export_updates.to_update(self.current())

    def issue(self, name: str) -> Pair:
        """Issue and record a client certificate."""
        signer = self.peers.authorities().client.client_signer
        pair = signer.sign(name, (), Usage.CLIENT)
        facts = certificate.parse(pair.cert, signer.ca)
        dates = int(time.time()), int(facts.not_after)
        new = issued.IssuedCertificate(facts.serial, name, *dates, self.node.unit)
        known = operator_clients.issued_certificates(self.node)
        self.peers.record_client_certificates(issued.to_text((*known, new)))
        return pair

    def revoke(self, name: str) -> str:
        """Revoke a client's certificate, and return its serial number."""
        return operator_clients.revoke_certificates(self.node, "", name)[0].serial

    def finish_takeover(self, old: CA) -> None:
        """Leave the records of a takeover whose CA has not been dropped."""
        content = {"ca-cert": old.cert.decode(), "ca-key": old.key.decode()}
        secret = types.SimpleNamespace(get_content=lambda **_: content)
        self.model.get_secret = lambda **_: secret
        self.node.options = {old_ca.OPTION: "secret:old"}
        self.peers.set_old_cas(old.cert, old.cert)

    def write_certificates(self) -> None:
        """Write the unit's certificates and its CRL, as a hook does."""
        unrelated: Any = types.SimpleNamespace(
            related=False,
            relation_id=None,
            client_ca=lambda: b"",
            response=lambda *_: certificates.Response(certificates.RequestState.NOT_RELATED),
        )
        node, old = self.node, old_ca.read(self.model, self.node)
        keyring = Keyring(
            *(node.certificates, self.peers, unrelated, node.unit, "a", "u"),
            old_ca=old,
            is_drill=node.mode.drill,
        )
        assert keyring.ensure().ready
