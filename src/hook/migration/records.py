"""Converts the application's records in the peer relation. Only the Juju leader does this.

Juju stores a hook's writes together or not at all, so a killed hook leaves the old records for the
next attempt. Until then, the other units read a missing record as its default. None of them
changes data or access because of that.
"""

from __future__ import annotations

import contextlib
import json
import time
from typing import NamedTuple

import msgspec

from backup.standby import credentials
from cluster.access.model import DB_USER
from cluster.model.generation import Source
from hook.access import record as access_record
from hook.certificates import db_clients, operator_clients
from hook.context import config_rollout
from hook.migration import drill, pending
from hook.standby import export
from relations.peer import schema
from relations.peer.relation import Peers
from tls import certificate

SHARED_GRACE = 86400
"""Seconds for applications to switch from the shared certificate to their own."""


class _SharedCertificate(NamedTuple):
    """The one certificate that the first release gave to all applications on `db`.

    `replaced_at` is the Unix time from which each application has been offered its own.
    """

    serial: str
    expires_at: int
    replaced_at: int


def convert_records(peers: Peers) -> None:
    """Run every step, and then record that the format is today's.

    Raises:
        PeerError: a record or a secret cannot be read. The reconcile must not run then, because it
            could overwrite what a step goes by.
    """
    for key in ("generation", "proposal", "restored"):
        peers.convert_record(key, _add_first_revision)  # First, because any write drops `bump`.
    _store_options(peers)
    _record_rejecting_unit(peers)
    _record_last_restore(peers)
    _record_original_name(peers)
    _retire_shared_certificate(peers)
    _record_followed_folder(peers)
    _record_exported_folder(peers)
    drill.record_drill(peers)
    drill.separate_client_ca(peers)
    peers.mark_format_current()


def _add_first_revision(text: str) -> str:
    """Return a generation with its first revision, which release 0.1 stored as a difference.

    `bump` stays, so that a unit of that release prepares the same data as the others.
    """
    detail = schema.decode_generation(text).detail
    record = json.loads(text)
    bump = record.get("detail", {}).get("bump", "")
    if detail.first_revision or not bump.isdecimal():
        return text
    record["detail"]["high"] = str(detail.revision + int(bump))
    return json.dumps(record, sort_keys=True)


def _store_options(peers: Peers) -> None:
    """Replace the old record of the options with the result of `options.convert_options`."""
    state = peers.state()
    if pending.OLD_OPTIONS not in state:
        return
    if converted := state.get(config_rollout.IN_FORCE) or config_rollout.CONVERTED.read():
        peers.set_state(config_rollout.IN_FORCE, converted)
        peers.set_state(pending.OLD_OPTIONS, "")


def _record_rejecting_unit(peers: Peers) -> None:
    """Record which unit rejected options. Release 0.2 only ended the reason with `(etcd/1)`."""
    state = peers.state()
    fingerprint, _, reason = state.get(config_rollout.REFUSED, "").partition(" ")
    if fingerprint and not state.get(config_rollout.REFUSED_BY, "").startswith(f"{fingerprint} "):
        unit = reason.rpartition("(")[2].removesuffix(")")
        peers.set_state(config_rollout.REFUSED_BY, f"{fingerprint} {unit}")


def _record_last_restore(peers: Peers) -> None:
    """Give a confirmed restore of the first release its own record, which outlives a recovery."""
    record = peers.generation()
    if record and record.confirmed and record.source is Source.BACKUP and not peers.restored():
        peers.set_generation(record)


def _record_original_name(peers: Peers) -> None:
    """Record that the first release deployed the cluster; see `access_record.original_name`.

    That release did not record its version, so it is recognised by its CAs: the names of its peer
    CA and client CA end in the same random suffix. A CA rotation replaces that evidence.
    """
    if access_record.ORIGINAL_KEY in peers.state() or not peers.authorities_fingerprint():
        return
    cas = peers.require_authorities()
    if _read_suffix(cas.peer.cert) == _read_suffix(cas.client.cert):
        access_record.record_original_name(peers, DB_USER)


def _read_suffix(ca: bytes) -> str:
    subject = certificate.load_all(ca, "the cluster's CA")[0].subject
    return certificate.common_name_of(subject).rpartition(" ")[2]


def _retire_shared_certificate(peers: Peers) -> None:
    """Revoke the shared certificate once its grace has ended. Until then, this step stays due."""
    now = int(time.time())
    if stored := peers.state().get(pending.SHARED_CERTIFICATE):
        shared = msgspec.json.decode(stored, type=_SharedCertificate)
    else:
        shared = _take_shared_entry(peers) or _find_shared_in_secret(peers, now)
    if shared is None:
        return
    if now < shared.replaced_at + SHARED_GRACE:
        peers.set_state(pending.SHARED_CERTIFICATE, json.dumps(shared))
    else:
        operator_clients.add_revoked_serials(peers, {shared.serial: shared.expires_at})
        peers.set_state(pending.SHARED_CERTIFICATE, "")


def _take_shared_entry(peers: Peers) -> _SharedCertificate | None:
    """Remove and return the entry in which releases 0.2 to 2.0 counted the grace.

    `db_clients` would revoke it at once, because it belongs to no relation.
    """
    text = peers.state().get(db_clients.CURRENT_KEY, "")
    with contextlib.suppress(msgspec.DecodeError, KeyError):
        record = msgspec.json.decode(text, type=dict[str, dict[str, tuple[str, int, int]]])
        shared = _SharedCertificate(*record["given"].pop("shared"))
        peers.set_state(db_clients.CURRENT_KEY, json.dumps(record, sort_keys=True))
        return shared
    return None


def _find_shared_in_secret(peers: Peers, now: int) -> _SharedCertificate | None:
    """Return the shared certificate as the first release kept it, if it is still trusted."""
    pem = (peers.secret(db_clients.CREDENTIALS) or {}).get("client-cert")
    if not pem:
        return None
    try:
        facts = certificate.parse(pem.encode(), peers.require_authorities().client.ca)
    except certificate.CertificateError:
        return None
    if facts.serial in operator_clients.revoked_serials(peers):
        return None
    return _SharedCertificate(facts.serial, int(facts.not_after), now)


def _record_followed_folder(peers: Peers) -> None:
    """Record the role of a standby of release 0.4, which only its keeper's files had."""
    primary = credentials.read()
    if primary and not any(unit.disk.token for unit in peers.units()):
        peers.set_role_record(peers.role_record().follow(primary.folder))


def _record_exported_folder(peers: Peers) -> None:
    """Record the folder that the standbys of a primary of release 0.4 follow.

    Only the export has it, because `cluster-name` may have changed since.
    """
    record = peers.role_record()
    if not record.folders and (secret := peers.secret(export.OLD_SECRET)):
        with contextlib.suppress(ValueError):  # No standby can follow a damaged export.
            peers.set_role_record(record.export(export.Export.from_text(secret["export"]).folder))
