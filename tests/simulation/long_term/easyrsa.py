"""EasyRSA, and a client that has nothing but EasyRSA's CA and client certificate."""

from __future__ import annotations

import json
import re

from simulation.long_term.clients import TarballClient
from simulation.long_term.world import Participant, World
from tls.ca import CA, Usage

DAYS = 825


class EasyRsa(Participant):
    """Issues a server certificate once for each set of names, and never renews its own CA."""

    def join(self, world: World) -> None:
        super().join(world)
        self._ca = CA.create("easyrsa")
        self._client = self._ca.sign("client", (), Usage.CLIENT, DAYS).cert
        self._names: dict[str, str] = {}
        self.issued = 0
        self.responds = True
        self.relation = self.app.relate("certificates", "easyrsa")
        self.relation.remote_unit = {
            "ca": self._ca.cert.decode(),
            "client.cert": self._client.decode(),
        }
        self.app.options["trust-client-authority"] = True

    def react(self) -> None:
        for request in filter(None, self.relation.units.values()) if self.responds else ():
            name, sans, unit = request["common_name"], request["sans"], request["unit_name"]
            if self._names.get(name) != sans:
                self._names[name] = sans
                self.issued += 1
                pair = self._ca.sign(name, json.loads(sans), days=DAYS)
                self.relation.remote_unit[f"{unit}.server.cert"] = pair.cert.decode()
                self.relation.remote_unit[f"{unit}.server.key"] = pair.key.decode()

    def obey(self, announcement: str) -> None:
        if found := re.search(r"'client_cert_requests=(.*)'", announcement):
            (name,) = json.loads(found[1])
            assert re.fullmatch(r"[\w.-]+", name), "EasyRSA uses the name for a file"
            self._client = self._ca.sign(name, (), Usage.CLIENT, DAYS).cert
            answer = json.dumps({name: {"cert": self._client.decode()}})
            self.relation.remote_unit["etcd_0.processed_client_requests"] = answer
        if "remove-relation" in announcement:
            assert "generate-client-certificates" in announcement
            self.world.add(TarballClient("moved", 3650))
            self.app.relations.remove(self.relation)

    def check(self) -> None:
        if self.relation in self.app.relations:
            self.app.connect(self._ca.cert, self._client)
