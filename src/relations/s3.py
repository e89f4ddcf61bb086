"""The `s3-credentials` relation: a bucket for backups, from providers of both schema versions."""

from __future__ import annotations

import base64
import binascii
import contextlib
import dataclasses
import json
import logging
import os
from typing import TYPE_CHECKING, Any, cast

import ops

from backup.remote import selection
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from machine import untrusted
from machine.untrusted import InputError
from relations import s3_attributes
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

    import object_storage

log = logging.getLogger(__name__)

ENDPOINT = "s3-credentials"
_SECRETS = ("access-key", "secret-key")


class S3:
    """Typed access to the relation; the exchange itself is `object_storage`'s.

    Args:
        charm: the charm.
        endpoint: name of the endpoint.
    """

    def __init__(self, charm: ops.CharmBase, endpoint: str = ENDPOINT):
        self._charm = charm
        self._endpoint = endpoint
        self._requirer: object_storage.S3Requirer | None = None
        if os.environ.get("JUJU_DISPATCH_PATH") != "hooks/update-status":
            self._ensure()  # it observes events, and a tick brings none of its own

    def _ensure(self) -> None:
        if self._requirer is None and self._charm.model.relations[self._endpoint]:
            self._requirer = self._made()

    def _made(self) -> object_storage.S3Requirer:
        import object_storage  # costly, and most applications have no such relation

        class Requirer(object_storage.S3Requirer):
            """Ends no hook over an answer that cannot be read: `choice` says so."""

            def _on_relation_changed_event(self, event: ops.RelationChangedEvent) -> None:
                with _passed_over():
                    super()._on_relation_changed_event(event)

            def _on_secret_changed_event(self, event: ops.SecretChangedEvent) -> None:
                with _passed_over():
                    super()._on_secret_changed_event(event)

        return Requirer(self._charm, self._endpoint)

    def choice(self, encryption: str = "", kms_key: str = "") -> Choice:
        """What the relation offers: nothing, not yet, a bucket, or something unusable.

        Args:
            encryption: how the bucket shall encrypt, instead of what the relation says.
            kms_key: with which key.
        """
        offered = self._offered()
        if not encryption or offered.settings is None:
            return offered
        wanted = remote_settings.with_encryption(offered.settings, encryption, kms_key)
        return dataclasses.replace(offered, settings=wanted)

    def _offered(self) -> Choice:
        self._ensure()
        relations = self._charm.model.relations[self._endpoint]
        if self._requirer is None or not relations:
            return selection.OFF
        if len(relations) > 1:
            return Choice(
                selection.State.INVALID,
                message="Two s3-credentials relations: remove one, backups go to one place",
            )
        relation = relations[0]
        try:
            given = self._requirer.fetch_relation_data([relation.id])[relation.id]
        except (ops.SecretNotFoundError, ops.ModelError):
            return Choice(
                selection.State.WAITING,
                message="Waiting for the S3 credentials to be granted",
            )
        except ValueError:
            return Choice(
                selection.State.INVALID,
                message="The s3-credentials relation holds no readable data",
            )
        if not given.get("access-key") and self._charm.unit.is_leader():
            self._ask(relation, given)
        choice = read(given, relation.app.name if relation.app else "the provider")
        hook = os.environ.get("JUJU_DISPATCH_PATH", "").rpartition("/")[2]
        if choice.settings and hook in (f"{self._endpoint}-relation-changed", "upgrade-charm"):
            for warning in choice.settings.warnings:
                log.warning("%s", warning)
        return choice

    def _ask(self, relation: ops.Relation, told: Mapping[str, str]) -> None:
        """Leader: ask for credentials where no leader did.

        The library asks in the first hooks of the relation alone, and whoever leads now may not
        have led in its own. A provider of schema 0 answers who names a bucket.
        """
        wanted = {"requested-secrets": json.dumps(_SECRETS), "version": "1"}
        if told and "version" not in told:
            wanted["bucket"] = f"relation-{relation.id}"
        asked = relation.data[self._charm.app]
        for key, value in wanted.items():
            if key not in asked:
                asked[key] = value


@contextlib.contextmanager
def _passed_over() -> Generator[None]:
    """Log that an answer, or its secret, cannot be read: a unit has more to do than backups."""
    try:
        yield
    except (ops.ModelError, ValueError, RecursionError) as error:
        log.warning("what the s3-credentials relation holds cannot be read: %r", error)


def read(given: dict[str, str], provider: str) -> Choice:
    """Judge a provider's answer, all values as raw strings.

    Args:
        given: the provider's keys, secrets resolved.
        provider: its application's name.
    """
    if not given.get("access-key") or not given.get("secret-key"):
        return Choice(
            selection.State.WAITING, message=f"Waiting for {provider} to give S3 credentials"
        )
    if not given.get("bucket"):
        return Choice(
            selection.State.INVALID,
            message=f"{provider} names no bucket: set its bucket option",
        )
    attributes = s3_attributes.parse(given.get("attributes", ""))
    try:
        made = remote_settings.from_s3(
            remote_settings.S3(
                bucket=given["bucket"],
                access_key=given["access-key"],
                secret_key=given["secret-key"],
                endpoint=given.get("endpoint", ""),
                region=given.get("region", ""),
                path=given.get("path", ""),
                uri_style=given.get("s3-uri-style", "").strip().lower(),
                storage_class=given.get("storage-class", "") or attributes.storage_class,
                encryption=attributes.encryption,
                kms_key=attributes.kms_key,
                ca_chain=_chain(given.get("tls-ca-chain", "")),
                signature_v2=_signature_version(given) == "2",
                acl=attributes.acl,
                upload_headers=attributes.upload_headers,
                warnings=(*attributes.warnings, *_unapplied_settings(given)),
            )
        )
    except (RemoteError, ValueError) as error:
        return Choice(
            selection.State.INVALID, message=f"What {provider} gives cannot be used: {error}"
        )
    return Choice(selection.State.READY, made)


def _signature_version(given: Mapping[str, str]) -> str:
    """Return `s3-api-version` without a prefix such as `S3v`; "4" if it is not set."""
    version = given.get("s3-api-version", "").strip().lower()
    return version.removeprefix("s3").removeprefix("v") or "4"


def _unapplied_settings(given: Mapping[str, str]) -> Generator[str]:
    """Yield a warning for each setting of the provider that the charm does not apply."""
    if _signature_version(given) not in ("2", "4"):
        yield "The s3 relation's s3-api-version is neither 2 nor 4. Version 4 is used."
    # The provider may serve other applications too, so its setting must not delete our backups.
    if days := given.get("delete-older-than-days", "").strip():
        age = f"{days}d" if days.isascii() and days.isdigit() and len(days) < 8 else "DAYSd"
        yield (
            "The s3 relation's delete-older-than-days is not applied. To delete backups by age, "
            f"add age={age} to backup-retention."
        )


def _chain(text: str) -> tuple[str, ...]:
    """Certificates from a JSON list of PEM, of base64 of PEM, or from plain PEM.

    Raises:
        ValueError: it is none of these.
    """
    text = text.strip()
    if not text or text in ("[]", "null", '""'):
        return ()
    if len(text) > certificate.MAX_PEM_BYTES:
        raise ValueError("tls-ca-chain is too long")
    raw: Any = text
    if text.startswith(("[", '"')):
        try:
            raw = untrusted.json_value(text)
        except InputError as error:
            raise ValueError(f"tls-ca-chain: {error}") from error
    items = cast("list[Any]", raw) if isinstance(raw, list) else [raw]
    return tuple(_pem(str(item)) for item in items if str(item).strip())


def _pem(text: str) -> str:
    if "-----BEGIN CERTIFICATE-----" not in text:
        try:
            text = base64.b64decode("".join(text.split()), validate=True).decode()
        except (binascii.Error, UnicodeDecodeError) as error:
            raise ValueError("tls-ca-chain has an entry that is no certificate") from error
    # The certificates are not parsed here: rclone skips any that it cannot use, and accepts some
    # that the charm would not allow for etcd, such as those with short keys.
    try:
        found = certificate.bundle(text.encode(errors="replace")).decode()
    except certificate.CertificateError as error:
        raise ValueError(f"tls-ca-chain: {error}") from error
    if not found:
        raise ValueError("tls-ca-chain has an entry that is no certificate")
    return found
