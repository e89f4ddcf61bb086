"""The `etcd-client` endpoint (interface `etcd_client`), as the provider.

Only the leader reads requests and writes answers. See `etcd_client_schema` for the formats.

A renewed client certificate or a new CA changes only the content of a Juju secret.

- An application in this model gets `secret-changed`. The databag must not change at the same time:
  the requirer's library would refresh the secret in `relation-changed` without emitting an event,
  and Juju would then drop `secret-changed`.
- An application in another model gets no `secret-changed` from Juju 3.6. Its library emits
  `authentication_updated` when the field `secret-tls` changes. A new secret would not help,
  because the library finds the old one by its label. So the URI gets a fragment, which Juju
  ignores, and which changes with the answer.

A relation to another model can be suspended. To a charm that looks like a removal, but the
relation may resume with the same ID and application databags. The library then reads the secrets
that the databags name, and never accepts a second encryption key. So these secrets outlive the
relation. They give no access to etcd.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import json
import logging
import re
from typing import TYPE_CHECKING

import ops

from machine.untrusted import InputError
from relations import db, liveness
from relations import etcd_client_schema as schema

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from cluster.access.model import Rejection
    from relations.etcd_client_schema import Answer, RawRequest

log = logging.getLogger(__name__)

ENDPOINT = "etcd-client"
_SECRET_URI = re.compile(r"secret:(//[0-9a-f-]{36}/)?[0-9a-z]{20}")
_ENCRYPTION = "encryption-secret"
MAX_RESUMABLE = 100
"""How many removed or suspended relations to other models keep their secrets."""


class LostKeyError(InputError):
    """The secret with a relation's encryption key was deleted while the relation was suspended."""


class CrossModelError(InputError):
    """An application in another model uses version 0, which cannot send its certificate."""


class EtcdClients(db.ClientEndpoint):
    """All relations on the `etcd-client` endpoint."""

    NAME = ENDPOINT

    def relations(self) -> list[ClientRelation]:
        """Return the relations whose application is known."""
        return [ClientRelation(self._charm, each) for each in self._relations if each.app]

    def resumable_secrets(self, labels: Sequence[str]) -> list[str]:
        """Return the labels of the secrets to keep for relations that may only be suspended.

        `labels` and the result list the most recently used secrets first.
        """
        active = {relation.id for relation in self.relations()}
        ended = (each for each in dict.fromkeys(map(_relation_id, labels)) if each not in active)
        kept = [each for each in ended if _key_label(each) in labels][:MAX_RESUMABLE]
        return [label for label in labels if _relation_id(label) in kept]

    def remove_secrets(self, labels: Iterable[str]) -> None:
        """Remove secrets that `ClientRelation.publish` created."""
        for label in labels:
            with contextlib.suppress(ops.SecretNotFoundError):
                self._charm.model.get_secret(label=label).remove_all_revisions()


class ClientRelation:
    """One related application."""

    def __init__(self, charm: ops.CharmBase, relation: ops.Relation):
        self._charm = charm
        self._relation = relation
        self._theirs = relation.data[relation.app]
        self._ours = relation.data[charm.app]
        self.id = relation.id
        self.application = relation.app.name

    def requests(self) -> list[RawRequest]:
        """Return the application's requests.

        Raises:
            InputError: its databag is malformed.
        """
        return schema.parse_requests(self._theirs)

    def certificate(self, request: RawRequest) -> bytes:
        """Return the PEM that the application sent for a request, or b"" if there is none yet.

        Raises:
            CrossModelError: the application has no way to send a certificate.
            LostKeyError: the application cannot send a certificate on this relation any more.
            InputError: the certificate cannot be read. The message says why.
        """
        if not (request.id or request.inline_certificate) and self.cross_model:
            raise CrossModelError(
                "version 0 of the interface cannot work across models, because Juju does not let "
                "the application share its certificate with etcd"
            )
        if request.secret:
            if not _SECRET_URI.fullmatch(request.secret):
                raise InputError("the field secret-mtls is not the URI of a Juju secret")
            try:
                content = self._charm.model.get_secret(id=request.secret).get_content(refresh=True)
            except ops.ModelError as error:
                log.info("Cannot read secret-mtls of relation %d: %s", self.id, error)
                raise InputError(
                    "the secret with the client certificate is missing, or is not granted to etcd"
                ) from error
            return content.get("mtls-cert", "").encode(errors="replace")
        inline = request.inline_certificate.encode(errors="replace")
        if b"-----BEGIN" in inline:
            return inline
        key = self._read_key()  # Also with no certificate: the library sends none without the key.
        return _decrypt(inline, key) if inline else b""

    def _read_key(self) -> str:
        """Return the encryption key that was offered to the application, or "" if none was."""
        if not self._ours.get(_ENCRYPTION):
            return ""
        try:
            secret = self._charm.model.get_secret(label=_key_label(self.id))
            return secret.get_content()["encryption-key"]
        except ops.SecretNotFoundError as error:
            raise LostKeyError("the relation lost its encryption key in a suspension") from error
        except ops.ModelError as error:
            raise InputError("Juju cannot provide the relation's encryption key now") from error

    def published_urls(self) -> tuple[str, ...]:
        """Return the client URLs last published to this application, or () if there are none."""
        return tuple(f"https://{at}" for at in self._published("endpoints").split(",") if at)

    def published_version(self) -> str:
        """Return the etcd version last published to this application, or "" if there is none."""
        return self._published("version")

    def _published(self, field: str) -> str:
        answers = schema.decode_answers(self._ours).values()
        return next((answer.get(field, "") for answer in answers), "")

    def publish(
        self,
        answers: Sequence[tuple[RawRequest, Answer]] | None,
        rejections: Iterable[Rejection],
        known: Mapping[str, str],
    ) -> dict[str, str]:
        """Publish the answers to accepted requests, and the rejections of the other requests.

        Juju commits the databag together with the secrets that the answers refer to.

        Args:
            answers: they replace all earlier answers. None leaves the earlier answers unchanged.
            rejections: they replace all earlier rejections.
            known: the results of this method in the previous hook, for all relations.

        Returns:
            A hash of the content of each secret that the relation now uses, by label.
        """
        if answers is None:
            self._write(schema.add_rejections(self._ours, rejections, self._ours))
            return {k: v for k, v in known.items() if k.startswith(f"{ENDPOINT}.{self.id}.")}
        published = schema.decode_answers(self._ours)
        digests: dict[str, str] = {}
        entries: list[dict[str, str]] = []
        for request, answer in answers:
            fields, secrets = schema.split_answer(request, answer)
            for group, content in secrets.items():
                label = self._label(request.id, group)
                digests[label] = _digest(content)
                uri = published.get(request.id, {}).get(f"secret-{group}", "").partition("#")[0]
                if not uri or known.get(label) != digests[label]:
                    uri = self._share(label, content, uri)
                if group == "tls" and self.cross_model:
                    uri += self._fragment(request, answer)
                fields[f"secret-{group}"] = uri
            entries.append(fields)
        bag = schema.encode_answers(entries, v1=schema.is_v1(self._theirs))
        bag = schema.add_rejections(bag, rejections, self._ours)
        bag[_ENCRYPTION] = self._ours.get(_ENCRYPTION) or self._offer_key(answered=bool(entries))
        self._write(bag)
        if not bag[_ENCRYPTION]:
            return digests
        # After a suspension, a request has no answer until the members trust its certificate
        # again. Keep its secrets meanwhile, because the library finds them by their labels.
        labels = {self._label(r.id, g) for r in self.requests() for g in schema.SECRET_GROUPS}
        waiting = {label: known[label] for label in labels & known.keys()}
        return waiting | digests | {_key_label(self.id): ""}

    def has_confirmed(self, answers: Sequence[tuple[RawRequest, Answer]]) -> bool:
        """Return whether every unit of an application in another model has handled the answers."""
        for request, answer in answers:
            fragment = self._fragment(request, answer)
            uris = (str(each.get("secret-tls")) for each in self._handled(request))
            if not all(uri.endswith(fragment) for uri in uris):
                return False
        return True

    def _fragment(self, request: RawRequest, answer: Answer) -> str:
        """Return a URI fragment that changes whenever the application must read its secrets again.

        The library emits one event for each answer, and prefers `endpoints_changed`. That could
        hide a new CA, so the fragment changes once more when every unit has the new endpoints.
        """
        seen = (each.get("endpoints", answer.endpoints) for each in self._handled(request))
        settled = all(endpoints == answer.endpoints for endpoints in seen)
        return "#" + _digest([answer.fingerprint, answer.ca, answer.endpoints, settled])

    def _handled(self, request: RawRequest) -> list[dict[str, object]]:
        relation = self._relation
        return [schema.decode_handled(relation.data[unit], request.id) for unit in relation.units]

    def _write(self, bag: dict[str, str]) -> None:
        """Replace etcd's application databag with `bag`."""
        liveness.write(self._ours, dict.fromkeys(self._ours, "") | bag)

    def _offer_key(self, *, answered: bool) -> str:
        """Share a new encryption key with an application in another model, in a Juju secret.

        Return the secret's URI. Share nothing and return "" if `answered` is true or the
        application is in this model.

        Across models, the requirer's library puts the client certificate into the databag,
        encrypted with this key. Until it has the key, the library sends no certificate.
        """
        from cryptography import fernet

        if answered or not self.cross_model:
            return ""
        key = fernet.Fernet.generate_key().decode()
        return self._share(_key_label(self.id), {"encryption-key": key})

    @functools.cached_property
    def cross_model(self) -> bool:
        """Whether the application is in another model."""
        try:
            return self._relation.remote_model.uuid != self._charm.model.uuid
        except ops.ModelError:  # Juju before 3.6.2 does not report the remote model.
            return db.is_remote_application(self.application)

    def _share(self, label: str, content: dict[str, str], uri: str | None = None) -> str:
        """Create or update a secret that the application can read, and return its URI.

        An existing secret gets a new revision, because requirers keep the URI that they saw first.
        """
        try:
            secret = self._charm.model.get_secret(label=label)
            secret.set_content(content)
        except ops.SecretNotFoundError:
            secret = self._charm.app.add_secret(content, label=label)
            uri = None
        if uri:
            return uri
        uri = secret.id or secret.get_info().id
        try:
            secret.grant(self._relation)
        except ops.ModelError as error:
            # Juju grants nothing on a relation that is being removed. Failing the hook would keep
            # that removal from finishing. The secret is deleted together with the relation.
            # If the relation is already gone, ops mistakes "not found" for a missing secret.
            if not isinstance(error, ops.SecretNotFoundError) and "not alive" not in str(error):
                raise
        return uri

    def _label(self, request_id: str, group: str) -> str:
        return ".".join(filter(None, (ENDPOINT, str(self.id), request_id, group, "secret")))


def _key_label(relation_id: int) -> str:
    return f"{ENDPOINT}.{relation_id}.encryption.secret"


def _relation_id(label: str) -> int:
    return int(label.split(".")[1])


def _decrypt(token: bytes, key: str) -> bytes:
    from cryptography import fernet

    if key:
        with contextlib.suppress(fernet.InvalidToken):
            return fernet.Fernet(key).decrypt(token)
    raise InputError("the field mtls-cert is neither PEM nor encrypted with the relation's key")


def _digest(content: object) -> str:
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()[:16]
