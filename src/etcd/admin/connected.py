"""Find out which peers a member has opened outgoing connections to.

A member whose outgoing connections are blocked by a proxy or a firewall still looks healthy,
because the other members connect to it. But etcd's metrics count a peer as active only while the
member's own stream to that peer is open (`peerStatus` in rafthttp).
"""

from __future__ import annotations

import re

from etcd.client import https
from tls.pem_files import TLSFiles

# Accept any value above 0. A member that joined a running cluster has a second, temporary
# transport to each peer (`remote` in rafthttp), and reports 2 once it has used both. A literal
# newline is much faster to search for than `^`.
_ACTIVE = re.compile(
    r'\netcd_network_active_peers\{[^}]*Remote="([0-9a-f]{1,16})"[^}]*\} [1-9][0-9]*$',
    re.MULTILINE,
)


def connected_peers(endpoint: str, tls: TLSFiles, timeout: float = 2.0) -> frozenset[int]:
    """Return the IDs of the members to which the member at `endpoint` has opened a connection.

    Raises:
        OSError: the member does not respond within `timeout` seconds, or a TLS file is unusable.
    """
    page = https.get(endpoint, "/metrics", tls, timeout)
    return frozenset(int(member_id, 16) for member_id in _ACTIVE.findall(f"\n{page}"))
