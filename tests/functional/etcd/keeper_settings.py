"""Write the keeper's configuration for a real member."""

from __future__ import annotations

from support import keeper_config


def keeper_file(cluster, node):
    path = cluster.folder / f"keeper-{node.name}.json"
    path.write_text(keeper_config.build(local=node.client_url, tls=cluster.tls).to_json())
    return path
