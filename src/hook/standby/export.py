"""The export: all that a new application needs to take the place of this one.

That application is a standby until it is promoted. With the export it finds and decrypts the
primary's backups, verifies them, and serves the primary's clients. `export_file` has its text.
"""

from __future__ import annotations

import contextlib
import hashlib
from typing import TYPE_CHECKING

import msgspec
import ops
from msgspec import structs

import errors
import records
from backup import keeper_files
from backup.catalog.signing import Keys
from backup.remote.error_map import RemoteError
from backup.standby.credentials import Primary
from hook.access import record as access_record
from hook.backups.remotes import Remotes
from hook.certificates import old_ca, operator_clients
from hook.context import inheritance
from hook.standby import export_file
from relations import option_secrets
from tls import issued
from values.options import Raw, Value

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node

OPTION = "standby-of"
SECRET = "export"  # noqa: S105 - the label of the primary's secret
OLD_SECRET = "standby-export"  # noqa: S105
"""Its label up to release 2.0. Others may have been granted that, so it never gets `remotes`."""
FILE = "etcd-export.txt"
MAX_LENGTH = 4800
"""The most characters in an export without its head.

Juju before 3.6.9 limits a secret's value to 8 KiB. That must hold the Base64 form of the
export with its head, and of the text that `juju show-secret` prints around it.
"""


class ExportError(errors.Error):
    """The option `standby-of` names no usable export."""


class NotGrantedError(ExportError):
    """The secret in `standby-of` cannot be read. Juju sends no event when it is granted."""


class Export(records.Redacted, frozen=True):
    """The content of an export. Its field names are storage keys.

    Attributes:
        folder: the primary's folder on the remote.
        interval: the seconds between its uploads to the archive.
        keys: the keys that sign its backups.
        client_ca: its client CA with the private key, as in `ClusterCAs.to_secret`.
        issued: the client certificates that its operators have issued; see `tls.issued`.
        revoked: its revoked serial numbers; see `tls.revocation`.
        passwords: the passwords of its JSON gateway clients, by user.
        managed_since: see `AccessRecord`.
        released: see `AccessRecord`.
        common_name: see `access_record.original_name`.
        old_ca: the CA of a cluster that it took over, while it trusts that; see `old_ca.export`.
        sequence: see `Update`. It is 0 from a charm that writes no updates.
        partial: the records of clients and the old CA did not fit, and are only in the update.
        options: its options that differ from their defaults.
        remotes: its remotes and passphrases. An export up to release 2.0 lacks them, and so does
            every update.
    """

    REDACTED = ("keys", "client_ca", "passwords", "old_ca", "options", "remotes")

    folder: str
    interval: float
    keys: Keys
    client_ca: dict[str, str]
    issued: str
    revoked: str
    passwords: dict[str, str]
    managed_since: float
    released: dict[str, float]
    common_name: str
    old_ca: dict[str, str] = msgspec.field(default_factory=dict[str, str])
    sequence: int = 0
    partial: bool = False
    options: Raw = msgspec.field(default_factory=dict[str, Value])
    remotes: Remotes | None = None

    @property
    def ca_keys(self) -> dict[str, str]:
        """The private keys of the client CA, each under a hash that reveals nothing of it."""
        keys = (text for field, text in self.client_ca.items() if field.endswith("-key"))
        return {hashlib.sha256(key.encode()).hexdigest(): key for key in sorted(keys)}

    @property
    def primary(self) -> Primary:
        """The part that the keeper of a standby needs."""
        return Primary(
            self.folder,
            self.keys,
            self.interval,
            self.fingerprint,
            self.sequence,
            self.partial,
            tuple(self.ca_keys),
        )

    @property
    def fingerprint(self) -> str:
        """A hash that changes with the content of an update, and reveals nothing of it."""
        # Earlier charm revisions lack these fields, and must arrive at the same hash.
        unused = (name for name in ("old_ca", "options") if not getattr(self, name))
        later = ("sequence", "partial", "remotes", *unused)
        content = {k: v for k, v in structs.asdict(self).items() if k not in later}
        return hashlib.sha256(msgspec.json.encode(content, order="sorted")).hexdigest()[:16]

    @property
    def warnings(self) -> list[str]:
        """What the operator must do so that all clients work after a promotion."""
        if not self.old_ca or "ca-key" in self.old_ca:
            return []
        return [
            "the primary lacks the key of the CA that it took over, so the promoted cluster "
            "cannot sign with it. Give clients the primary's CA bundle, or integrate the standby "
            "with that CA"
        ]

    def bounded(self) -> Export:
        """Return the export without the parts that can grow, if it is longer than `MAX_LENGTH`.

        They are kept while they fit, in case the update on the remote is lost.
        """
        if len(self.to_text()) <= MAX_LENGTH:
            return self
        return structs.replace(
            self, issued="", revoked="", passwords={}, released={}, old_ca={}, partial=True
        )

    def to_text(self, head: Iterable[tuple[str, str]] = ()) -> str:
        """Return the text that the operator keeps; see `export_file.write`."""
        return export_file.write(msgspec.json.encode(self, order="sorted"), head)

    @classmethod
    def from_text(cls, text: str) -> Export:
        """Find the export of any release in a text. Raise ValueError with the cause of failure."""
        content = export_file.read(text)
        with contextlib.suppress(ValueError, msgspec.DecodeError, RecursionError, RemoteError):
            return msgspec.json.decode(content, type=cls)  # An error's text could quote a secret.
        raise export_file.ExportTextError(
            "its export is intact, but this charm cannot use it. It may need a later release"
        )


def build(model: ops.Model, node: Node, folder: str) -> Export:
    """On the leader of a primary, return what an export holds now, except for its remotes."""
    peers = node.peers
    record = access_record.read_record(node.peers)
    authorities = peers.require_authorities()
    return Export(
        folder=folder,
        interval=node.settings.archive_interval,
        keys=peers.ensure_backup_keys(keeper_files.SECRETS.read().keys),
        client_ca={k: v for k, v in authorities.to_secret().items() if k.startswith("client-")},
        issued=issued.to_text(operator_clients.issued_certificates(node)),
        revoked=peers.revoked(),
        passwords=access_record.read_passwords(peers),
        managed_since=record.managed_since,
        released=dict(record.released),
        common_name=access_record.original_name(peers),
        old_ca=old_ca.export(model, node),
        options=inheritance.select_for_export(node.settings.raw),
    )


def read(model: ops.Model, node: Node) -> Export:
    """On a standby, return the export in the secret that the option names.

    Raises:
        ExportError: the secret cannot be read, or holds no export of this standby's primary.
    """
    uri = str(node.options.get(OPTION) or "")
    followed = node.peers.role_record().primary
    if not uri:
        raise ExportError(
            f"{OPTION} was reset, but a standby keeps its role and its data. Set the option "
            "again, or remove this application"
        )
    if not (content := option_secrets.read(model, node.options, OPTION)):
        grant = option_secrets.grant_command(node.options, OPTION, node.application)
        raise NotGrantedError(f"the secret in {OPTION} cannot be read. Run `{grant}`")
    try:
        found = Export.from_text("\n".join(content.values()))
    except ValueError as error:
        update = f"juju update-secret {uri} export#file={FILE}"
        raise ExportError(
            f"the secret in {OPTION} is unusable: {error}. With a good copy, run `{update}`"
        ) from error
    if followed not in ("", found.folder):
        raise ExportError(
            f"the export in {OPTION} is from another primary. Still following the first. For "
            "another primary or folder, deploy another application"
        )
    return found
