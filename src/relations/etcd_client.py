"""The `etcd-client` endpoint (interface `etcd_client`), as the provider.

Only the leader reads requests and writes answers. See `etcd_client_schema` for the formats.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import logging
import re
from typing import TYPE_CHECKING

import ops

from machine.untrusted import InputError
from relations import db
from relations import etcd_client_schema as schema

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.access.model import Rejection
    from relations.etcd_client_schema import Answer, RawRequest

log = logging.getLogger(__name__)

ENDPOINT = "etcd-client"
_SECRET_URI = re.compile(r"secret:(//[0-9a-f-]{36}/)?[0-9a-z]{20}")
_ENCRYPTION = "encryption-secret"
_DIGESTS = "content-digests"
"""The key in the charm's databag that holds a hash of each secret's content.

Comparing hashes shows whether a secret needs an update, without a call to Juju to read it.
"""


class EtcdClients:
    """All relations on the `etcd-client` endpoint.

    There are no relations if the charm was packed without that endpoint.
    """

    def __init__(self, charm: ops.CharmBase):
        self._charm = charm

    @property
    def _relations(self) -> list[ops.Relation]:
        if ENDPOINT not in self._charm.meta.relations:
            return []
        return [each for each in self._charm.model.relations[ENDPOINT] if each.active]

    @property
    def related(self) -> bool:
        """Whether any application is related."""
        return bool(self._relations)

    def relations(self) -> list[ClientRelation]:
        """Return the relations whose application is known."""
        return [ClientRelation(self._charm, each) for each in self._relations if each.app]

    def cross_model_addresses(self) -> dict[str, str]:
        """Return the address at which each application in another model reaches this unit."""
        return db.Db(self._charm, ENDPOINT).cross_model_addresses() if self.related else {}

    def remove_secrets(self, labels: Iterable[str]) -> None:
        """Remove secrets that `ClientRelation.publish` created."""
        for label in labels:
            with contextlib.suppress(ops.SecretNotFoundError):
                self._charm.model.get_secret(label=label).remove_all_revisions()


class ClientRelation:
    """One related application.

    Attributes:
        id: the relation's ID.
        application: the application's name.
    """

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
            InputError: the certificate cannot be read. The message says why.
        """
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
        return inline if not inline or b"-----BEGIN" in inline else self._decrypt(inline)

    def _decrypt(self, token: bytes) -> bytes:
        from cryptography import fernet

        try:
            secret = self._charm.model.get_secret(label=self._label("", "encryption"))
            return fernet.Fernet(secret.get_content()["encryption-key"]).decrypt(token)
        except (ops.ModelError, fernet.InvalidToken) as error:
            raise InputError(
                "the field mtls-cert is neither PEM nor encrypted with the relation's key"
            ) from error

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
        self, answers: Sequence[tuple[RawRequest, Answer]], rejections: Iterable[Rejection]
    ) -> set[str]:
        """Publish the answers to accepted requests, and the rejections of the other requests.

        They replace all earlier answers and rejections. Juju commits the databag together with
        the secrets that the answers refer to.

        Returns:
            The labels of the secrets that the relation now uses.
        """
        published, known = schema.decode_answers(self._ours), self._digests()
        digests: dict[str, str] = {}
        entries: list[dict[str, str]] = []
        for request, answer in answers:
            fields, secrets = schema.split_answer(request, answer)
            for group, content in secrets.items():
                label = self._label(request.id, group)
                text = json.dumps(content, sort_keys=True)
                digests[label] = hashlib.sha256(text.encode()).hexdigest()[:16]
                uri = published.get(request.id, {}).get(f"secret-{group}")
                if not uri or known.get(label) != digests[label]:
                    uri = self._share(label, content, uri)
                fields[f"secret-{group}"] = uri
            entries.append(fields)
        bag = schema.encode_answers(entries, v1=schema.is_v1(self._theirs))
        bag = schema.add_rejections(bag, rejections, self._ours)
        bag[_DIGESTS] = json.dumps(digests, sort_keys=True) if digests else ""
        bag[_ENCRYPTION] = self._ours.get(_ENCRYPTION) or self._offer_key(answered=bool(entries))
        return self._write(bag)

    def publish_status(self, rejections: Iterable[Rejection]) -> set[str]:
        """Publish which requests are rejected, and leave the published answers unchanged.

        Returns:
            The labels of the secrets that the relation uses.
        """
        return self._write(schema.add_rejections(self._ours, rejections, self._ours))

    def _write(self, bag: dict[str, str]) -> set[str]:
        """Replace etcd's application databag with `bag`, and return the labels of its secrets."""
        wanted = dict.fromkeys(self._ours, "") | bag
        if changed := {k: v for k, v in wanted.items() if self._ours.get(k, "") != v}:
            self._ours.update(changed)
        key = [self._label("", "encryption")] if _ENCRYPTION in self._ours else []
        return {*self._digests(), *key}

    def _digests(self) -> dict[str, str]:
        try:
            return dict(json.loads(self._ours.get(_DIGESTS, "{}")))
        except (ValueError, TypeError):
            return {}

    def _offer_key(self, *, answered: bool) -> str:
        """Share a new encryption key with an application in another model, in a Juju secret.

        Return the secret's URI. Share nothing and return "" if `answered` is true or the
        application is in this model.

        Across models, the requirer's library puts the client certificate into the databag,
        encrypted with this key. Until it has the key, the library sends no certificate.
        """
        from cryptography import fernet

        if answered or not self._is_cross_model():
            return ""
        key = fernet.Fernet.generate_key().decode()
        return self._share(self._label("", "encryption"), {"encryption-key": key})

    def _is_cross_model(self) -> bool:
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
            secret, uri = self._charm.app.add_secret(content, label=label), None
        if uri:
            return uri
        uri = secret.id or secret.get_info().id
        try:
            secret.grant(self._relation)
        except ops.ModelError as error:
            # Juju grants nothing on a relation that is being removed. Failing the hook would keep
            # that removal from finishing. The secret is deleted together with the relation.
            if "not alive" not in str(error):
                raise
        return uri

    def _label(self, request_id: str, group: str) -> str:
        return ".".join(filter(None, (ENDPOINT, str(self.id), request_id, group, "secret")))
