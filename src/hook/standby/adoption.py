"""At a promotion: makes the client CA and the clients of an export this application's own."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from msgspec import structs

from hook.access import record as access_record
from hook.certificates import old_ca, operator_clients
from tls import issued, revocation
from tls.ca import ClusterCAs, Pair

if TYPE_CHECKING:
    from collections.abc import Iterable

    from hook.context.unit import Node
    from hook.standby.export import Export
    from relations.peer.relation import Peers


def promoted_cas(peers: Peers, export: Export, *, is_drill: bool) -> ClusterCAs:
    """Return the standby's own peer CA, together with the primary's client CA."""
    own = peers.require_authorities()
    peer_ca = {k: v for k, v in own.to_secret().items() if k.startswith("peer-")}
    cas = ClusterCAs.from_secret(peer_ca | export.client_ca).renewed(time.time())
    if not is_drill:
        return cas
    signer = own.client.client_signer
    if signer.key.decode() in export.ca_keys.values():  # A real promotion has failed before.
        signer = ClusterCAs.create(peers.identity[0]).client
    return structs.replace(cas, client=cas.client.for_drill(Pair(signer.cert, signer.key)))


def adopt(node: Node, export: Export, users: Iterable[str], *, is_drill: bool = False) -> None:
    """On the leader of a standby, take over the primary's client CA and its records of clients.

    The peer CA stays the standby's own, so no old member can ever join the new cluster.

    `export` must have its newest update applied. `users` are the etcd users that the primary's
    charm created. Those that the export does not explain belong to its relations or to newer
    certificates, and must not be deleted.
    """
    peers = node.peers
    peers.replace_authorities(promoted_cas(peers, export, is_drill=is_drill))
    old_ca.inherit(node, export.old_ca)
    both = issued.unexpired([export.issued, *peers.client_certificates()], time.time())
    peers.record_client_certificates(issued.to_text(both))
    operator_clients.add_revoked_serials(peers, revocation.parse_revoked_serials(export.revoked))
    if export.passwords:
        access_record.write_passwords(peers, export.passwords)
    access_record.record_original_name(peers, export.common_name)
    explained = {each.name for each in issued.unexpired([export.issued], time.time())}
    record = structs.replace(
        access_record.read_record(peers),
        managed_since=export.managed_since,
        released=export.released,
        inherited=tuple(sorted(set(users) - explained)),
    )
    access_record.write_record(peers, record)
