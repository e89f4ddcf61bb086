"""The `s3-credentials` relation, which provides a bucket for backups.

Versions 0 and 1 of the interface's schema are both supported.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import json
import logging
import os
import re
from typing import TYPE_CHECKING, Any, cast

import msgspec
import ops
from msgspec import structs

from backup.remote import selection
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice, RemoteState
from machine import untrusted
from machine.untrusted import InputError
from relations import fields, liveness
from tls import certificate

if TYPE_CHECKING:
    from collections.abc import Generator, Mapping

    import object_storage

_MAX_HEADERS = 100
_NAME = r"[A-Za-z][A-Za-z0-9_.-]{0,127}"
_HEADER = re.compile(rf"({_NAME})\s*[=:](.*)", re.DOTALL)
# A comma may also be part of a value, as in `Cache-Control=no-cache,max-age=0`.
_SEPARATOR = re.compile(r",(?!\s*(?:max-age|s-maxage|stale-[a-z-]+)=)(?=\s*[\w.-]{1,128}\s*[=:])")
_VALUE = re.compile(r"[ -~]{1,2048}")
_TOKEN = re.compile(r"[A-Za-z0-9_-]{1,64}")

_ENCRYPTION = "x-amz-server-side-encryption"
_KMS_KEY = "x-amz-server-side-encryption-aws-kms-key-id"
# This also finds a malformed entry. A bucket key only changes the cost of the bucket's encryption.
_ASKS_FOR_ENCRYPTION = re.compile(rf"{_ENCRYPTION}(?!-bucket-key)", re.IGNORECASE)
# The headers that rclone can add to an upload. Content-Encoding is left out, because rclone would
# then try to decode the object on download.
_UPLOAD_HEADER = re.compile(
    r"cache-control|content-(disposition|language|type)|x-amz-tagging|x-amz-meta-.+"
)
log = logging.getLogger(__name__)

ENDPOINT = "s3-credentials"
_SECRETS = ("access-key", "secret-key")
_FIELDS = (
    *_SECRETS,
    *("bucket", "endpoint", "region", "path", "s3-uri-style", "s3-api-version", "storage-class"),
    *("attributes", "tls-ca-chain", "delete-older-than-days"),
)


class Attributes(msgspec.Struct, frozen=True):
    """The provider's headers, grouped by how rclone applies them. A missing header is "".

    Attributes:
        acl: the canned ACL of new objects.
        upload_headers: other headers that rclone can send, as pairs of name and value.
        warnings: a message for each attribute that is not applied.
    """

    encryption: str = ""
    kms_key: str = ""
    storage_class: str = ""
    acl: str = ""
    upload_headers: tuple[tuple[str, str], ...] = ()
    warnings: tuple[str, ...] = ()


def _parse_attributes(text: str) -> Attributes:
    """Parse `attributes`. A header that cannot be applied becomes a warning.

    s3-integrator 1/stable sends a JSON list, and later tracks send a comma-separated string. Each
    entry is `name=value` or `name: value`.

    Raises:
        ValueError: the text asks for an encryption that cannot be applied.
    """
    headers, warnings = _read_headers(text.strip())
    encryption = headers.pop(_ENCRYPTION, "")
    kms_key = headers.pop(_KMS_KEY, "")
    encryption = encryption or ("aws:kms" if kms_key else "")
    encryption = "AES256" if encryption.upper() == "AES256" else encryption.lower()
    problem = remote_settings.encryption_problem(encryption, kms_key)
    if not encryption and _ASKS_FOR_ENCRYPTION.search(text):
        problem = f"only {_ENCRYPTION}=VALUE and a KMS key are supported"
    if problem:
        raise ValueError(
            f"the encryption in its attributes cannot be applied, so uploads stop: {problem}"
        )
    storage_class, acl = (
        headers.pop(name) if _TOKEN.fullmatch(headers.get(name, "")) else ""
        for name in ("x-amz-storage-class", "x-amz-acl")
    )
    upload = {
        name: value
        for name, value in headers.items()
        if _UPLOAD_HEADER.fullmatch(name) and _VALUE.fullmatch(value)
    }
    # The warning lists only the names, because a value may be a secret key.
    if ignored := sorted(headers.keys() - upload.keys()):
        warnings.append(
            "These headers in the s3 relation's attributes are not supported, and are not sent: "
            f"{untrusted.printable(', '.join(ignored), 400)}."
        )
    return Attributes(
        encryption, kms_key, storage_class, acl, tuple(upload.items()), tuple(warnings)
    )


def _read_headers(text: str) -> tuple[dict[str, str], list[str]]:
    """Return the headers by lower-case name, and a warning if any entry is malformed."""
    malformed = [
        "The s3 relation's attributes have entries that are not of the form name=value. Those "
        "entries are ignored."
    ]
    if text in ("", "null", '""'):
        return {}, []
    if text.startswith("["):
        try:
            entries = [str(entry) for entry in untrusted.json_list(text, _MAX_HEADERS)]
        except InputError:
            return {}, malformed
    else:
        entries = _SEPARATOR.split(text)
    entries = [entry.strip(", \t\n") for entry in entries]
    matches = [_HEADER.fullmatch(entry) for entry in entries if entry]
    headers = {match[1].lower(): match[2].strip() for match in matches[:_MAX_HEADERS] if match}
    return headers, [] if all(matches) and len(matches) <= _MAX_HEADERS else malformed


class S3(liveness.Endpoint):
    """Typed access to the relation. The `object_storage` library implements the protocol."""

    NAME = ENDPOINT

    def __init__(self, charm: ops.CharmBase):
        super().__init__(charm)
        self._requirer: object_storage.S3Requirer | None = None
        # Create the library's requirer now, so that it observes its events. `update-status` emits
        # none of those events, so that hook can skip the library's slow import.
        periodic = os.environ.get("JUJU_DISPATCH_PATH") == "hooks/update-status"
        if not periodic and self.related:
            self._requirer = self._create_requirer()

    def _create_requirer(self) -> object_storage.S3Requirer:
        import object_storage  # The import is slow, and most deployments have no S3 relation.

        class Requirer(object_storage.S3Requirer):
            """Logs unreadable data instead of failing the hook. `S3.choice` reports the error."""

            def _on_relation_created_event(self, event: ops.RelationCreatedEvent) -> None:
                with contextlib.suppress(ops.RelationNotFoundError):
                    super()._on_relation_created_event(event)

            def _on_relation_changed_event(self, event: ops.RelationChangedEvent) -> None:
                with _logging_read_errors():
                    super()._on_relation_changed_event(event)

            def _on_secret_changed_event(self, event: ops.SecretChangedEvent) -> None:
                with _logging_read_errors():
                    super()._on_secret_changed_event(event)

        return Requirer(self._charm, ENDPOINT)

    def choice(self, encryption: str = "", kms_key: str = "") -> Choice:
        """Return the relation's state, and the bucket's settings if they are usable.

        `encryption`, with its `kms_key`, overrides the relation's server-side encryption.
        """
        offered = self._offered()
        if not encryption or offered.settings is None:
            return offered
        wanted = remote_settings.with_encryption(offered.settings, encryption, kms_key)
        return structs.replace(offered, settings=wanted)

    def _offered(self) -> Choice:
        relations = self._relations
        if not relations:
            return selection.OFF
        self._requirer = self._requirer or self._create_requirer()
        if len(relations) > 1:
            return Choice(
                RemoteState.INVALID,
                message="Two s3-credentials relations exist. Remove one of them",
            )
        relation = relations[0]
        try:
            given = self._requirer.fetch_relation_data([relation.id])[relation.id]
        except ops.ModelError:
            return Choice(
                RemoteState.WAITING, message="Waiting for the S3 credentials to be granted"
            )
        except ValueError:
            return Choice(
                RemoteState.INVALID,
                message="The data of the s3-credentials relation cannot be read",
            )
        if not given.get("access-key") and self._charm.unit.is_leader():
            self._request_credentials(relation, given)
        choice = read(given, self.application or "the provider")
        hook = os.environ.get("JUJU_DISPATCH_PATH", "").rpartition("/")[2]
        if choice.settings and hook in (f"{ENDPOINT}-relation-changed", "upgrade-charm"):
            for warning in choice.settings.warnings:
                log.warning("%s", warning)
        return choice

    def _request_credentials(self, relation: ops.Relation, given: Mapping[str, str]) -> None:
        """Request credentials if no earlier leader did. Leader only.

        The library requests them only in the relation's first hooks, and only on the unit that is
        the leader at that time. A provider of schema version 0 responds only to a request that
        names a bucket.
        """
        wanted = {"requested-secrets": json.dumps(_SECRETS), "version": "1"}
        if given and "version" not in given:
            wanted["bucket"] = f"relation-{relation.id}"
        databag = relation.data[self._charm.app]
        liveness.write(
            databag, {key: value for key, value in wanted.items() if key not in databag}
        )


@contextlib.contextmanager
def _logging_read_errors() -> Generator[None]:
    """Log unreadable relation data or secrets, so that the hook can do its other work."""
    try:
        yield
    except (ops.ModelError, ValueError, RecursionError) as error:
        log.warning("Cannot read the data of the s3-credentials relation: %r", error)


def read(given: dict[str, str], provider: str) -> Choice:
    """Validate a provider's data and convert it to remote settings.

    `given` has raw strings, with secrets resolved. `provider` is the application's name.
    """
    if not given.get("access-key") or not given.get("secret-key"):
        return Choice(
            RemoteState.WAITING, message=f"Waiting for {provider} to provide S3 credentials"
        )
    if not given.get("bucket"):
        return Choice(
            RemoteState.INVALID, message=f"{provider} provides no bucket. Set its bucket option"
        )
    try:
        given = {key: fields.read_field(given, key) for key in _FIELDS}
        attributes = _parse_attributes(given["attributes"])
        settings = remote_settings.from_s3(
            remote_settings.S3Settings(
                bucket=given["bucket"],
                access_key=given["access-key"],
                secret_key=given["secret-key"],
                endpoint=given["endpoint"],
                region=given["region"],
                path=given["path"],
                uri_style=given["s3-uri-style"].strip().lower(),
                storage_class=given["storage-class"] or attributes.storage_class,
                encryption=attributes.encryption,
                kms_key=attributes.kms_key,
                ca_chain=_chain(given["tls-ca-chain"]),
                signature_v2=_signature_version(given) == "2",
                acl=attributes.acl,
                upload_headers=attributes.upload_headers,
                warnings=(*attributes.warnings, *_unapplied_settings(given)),
            )
        )
    except (RemoteError, ValueError) as error:
        return Choice(
            RemoteState.INVALID, message=f"The S3 settings from {provider} are invalid: {error}"
        )
    return Choice(RemoteState.READY, settings)


def _signature_version(given: Mapping[str, str]) -> str:
    """Return `s3-api-version` without a prefix such as `S3v`; "4" if it is not set."""
    version = given.get("s3-api-version", "").strip().lower()
    return version.removeprefix("s3").removeprefix("v") or "4"


def _unapplied_settings(given: Mapping[str, str]) -> Generator[str]:
    """Yield a warning for each setting of the provider that the charm does not apply."""
    if _signature_version(given) not in ("2", "4"):
        yield "The s3 relation's s3-api-version is neither 2 nor 4. Version 4 is used."
    # The provider's retention period is not applied to etcd's backups, because it may be meant
    # for other applications that use the same provider.
    if days := given.get("delete-older-than-days", "").strip():
        age = f"{days}d" if days.isascii() and days.isdigit() and len(days) < 8 else "DAYSd"
        yield (
            "The s3 relation's delete-older-than-days is not applied. To delete backups by age, "
            f"set backup-retention to age={age}."
        )


def _chain(text: str) -> tuple[str, ...]:
    """Return the certificates in plain PEM, or in a JSON list of PEM or of base64-encoded PEM.

    Raises:
        ValueError: the text is in none of these formats.
    """
    text = text.strip()
    if not text or text in ("[]", "null", '""'):
        return ()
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
            raise ValueError("tls-ca-chain has an entry that is not a certificate") from error
    # The certificates are not validated here. rclone skips any certificate that it cannot use, and
    # accepts some that the charm would reject for etcd, such as certificates with short keys.
    try:
        found = certificate.bundle(text.encode(errors="replace")).decode()
    except certificate.CertificateError as error:
        raise ValueError(f"tls-ca-chain: {error}") from error
    if not found:
        raise ValueError("tls-ca-chain has an entry that is not a certificate")
    return found
