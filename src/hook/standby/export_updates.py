"""Updates bring an export up to date with the primary's current state.

The signing keys are on every unit's disk, so a stolen disk can read and forge an update. The
passwords, the CA certificates and an old cluster's CA are therefore encrypted a second time,
with the client CA's private key, which is only in Juju secrets.

That key itself is never in an update. A scheduled renewal keeps it. `rotate-ca` replaces it,
often because it has leaked, and the holder of an old export must not be able to learn the new
key. The same goes for the passphrases and the credentials of the remotes.
"""

from __future__ import annotations

import msgspec
from msgspec import structs

from backup.standby import updates
from backup.standby.updates import Update
from hook.standby.export import Export
from tls import revocation


def to_update(current: Export) -> Update:
    """Return the update for a primary's complete, current export."""
    hashes = {key: digest for digest, key in current.ca_keys.items()}
    keyless = {field: hashes.get(text, text) for field, text in current.client_ca.items()}
    public = structs.replace(current, client_ca=keyless, revoked="", remotes=None)
    clients = msgspec.json.encode(public)
    return Update(
        sequence=current.sequence,
        export=current.fingerprint,
        keys=current.keys,
        interval=current.interval,
        revoked=current.revoked,
        ca_keys=tuple(current.ca_keys),
        clients=updates.encrypt(current.client_ca["client-ca-key"], clients),
    )


def apply_update(export: Export, update: Update | None) -> Export:
    """Return the newest state in an export and an update, with the revocations of both."""
    if update is None:
        return export
    newer = update.sequence >= export.sequence
    # For an export without records of clients, older records are better than none.
    merged = (_decrypt(export, update) if newer or export.partial else None) or export
    keys = export.ca_keys
    client_ca = export.client_ca
    if newer and keys.keys() >= set(update.ca_keys):
        client_ca = {field: keys.get(text, text) for field, text in merged.client_ca.items()}
    before, since = map(revocation.parse_revoked_serials, (export.revoked, update.revoked))
    return structs.replace(
        merged,
        folder=export.folder,
        keys=export.keys.extended(update.keys),
        remotes=export.remotes,
        client_ca=client_ca,
        revoked=revocation.to_text(revocation.latest(before | since)),
    )


def _decrypt(export: Export, update: Update) -> Export | None:
    for key in export.ca_keys.values():
        if content := updates.decrypt(key, update.clients):
            return msgspec.json.decode(content, type=Export)
    return None
