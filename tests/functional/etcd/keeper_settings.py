"""Build the keeper's inputs for a real member."""

from support import keeper_config


def build_inputs(cluster, node):
    return keeper_config.inputs(keeper_config.build(local=node.client_url, tls=cluster.tls))
