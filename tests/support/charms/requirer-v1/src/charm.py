"""A requirer that acts only on the events of the published library for `etcd_client` version 1."""

import ops
import workload
from dpcharmlibs import interfaces


class Requirer(ops.CharmBase):
    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        request = interfaces.RequirerCommonModel(
            resource=str(self.config["prefix"]), mtls_cert=str(self.config["certificate"])
        )
        self.etcd = interfaces.ResourceRequirerEventHandler(
            self, "etcd-client", [request], interfaces.ResourceProviderModel
        )
        events = self.etcd.on
        framework.observe(self.on.config_changed, self._update_request)
        framework.observe(events.status_raised, self._show_rejection)
        framework.observe(events.status_resolved, self._clear_rejection)
        for event in (
            events.resource_created,
            events.endpoints_changed,
            events.authentication_updated,
        ):
            framework.observe(event, self._use_answer)

    def _update_request(self, _: ops.EventBase) -> None:
        if not self.unit.is_leader():
            return
        contract = interfaces.RequirerDataContractV1[interfaces.RequirerCommonModel]
        for relation in self.etcd.relations:
            sent = self.etcd.interface.build_model(relation.id, contract, self.app)
            for request in sent.requests:
                request.resource = str(self.config["prefix"])
                request.mtls_cert = str(self.config["certificate"])
            self.etcd.interface.write_model(relation.id, sent)

    def _show_rejection(self, event) -> None:
        self.unit.status = ops.BlockedStatus(f"{event.status.code} {event.status.message}")

    def _clear_rejection(self, event) -> None:
        # The library repeats this event for an earlier rejection at every change of the databag.
        if self.unit.status.message.startswith(f"{event.status.code} "):
            self._use_answer(event)

    def _use_answer(self, event) -> None:
        relation = event.relation
        (answer,) = self.etcd.interface.build_model(relation.id, component=relation.app).requests
        assert answer.tls and answer.version and answer.endpoints, f"incomplete answer: {answer}"
        # The library's model leaves out `mtls-cert-sha256`, so read that from the secret.
        secret = self.model.get_secret(id=answer.secret_user).get_content()
        user = secret | {"username": answer.username, "uris": answer.uris}
        self.unit.status = workload.configure(self, user, answer.tls_ca)


if __name__ == "__main__":
    ops.main(Requirer)
