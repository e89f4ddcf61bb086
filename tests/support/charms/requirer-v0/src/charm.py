"""A requirer that writes and reads the databags of `etcd_client` version 0 itself."""

import json

import ops
import workload

REQUESTED = ["username", "password", "tls", "tls-ca", "uris", "read-only-uris"]
ANSWER = ("endpoints", "version", "secret-user", "secret-tls")


class Requirer(ops.CharmBase):
    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        endpoint = self.on["etcd-client"]
        for event in (self.on.config_changed, endpoint.relation_created):
            framework.observe(event, self._send_request)
        for event in (endpoint.relation_changed, self.on.secret_changed):
            framework.observe(event, self._read_answer)

    def _send_request(self, _: ops.EventBase) -> None:
        relation = self.model.get_relation("etcd-client")
        if relation is None or not self.unit.is_leader():
            return
        bag = relation.data[self.app]
        content = {"mtls-cert": str(self.config["certificate"])}
        if "secret-mtls" in bag:
            self.model.get_secret(id=bag["secret-mtls"]).set_content(content)
        else:
            secret = self.app.add_secret(content, label=f"etcd-client.{relation.id}.mtls.secret")
            secret.grant(relation)
            bag["secret-mtls"] = str(secret.id)
        bag["prefix"] = str(self.config["prefix"])
        bag["requested-secrets"] = json.dumps(REQUESTED)
        bag["provided-secrets"] = json.dumps(["mtls-cert"])

    def _read_answer(self, _: ops.EventBase) -> None:
        relation = self.model.get_relation("etcd-client")
        if relation is None:
            return
        bag = relation.data[relation.app]
        self.unit.status = ops.WaitingStatus("Waiting for etcd")
        if any(key in bag for key in ANSWER):
            assert all(key in bag for key in ANSWER), f"incomplete answer: {dict(bag)}"
            user, tls = (
                self.model.get_secret(id=bag[key]).get_content(refresh=True)
                for key in ("secret-user", "secret-tls")
            )
            self.unit.status = workload.configure(self, user, tls["tls-ca"])
        for status in json.loads(bag.get("status", "[]")):
            self.unit.status = ops.BlockedStatus(f"{status['code']} {status['message']}")


if __name__ == "__main__":
    ops.main(Requirer)
