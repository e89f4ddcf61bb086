"""The model, address and CAs of the unit in the certificate tests."""

from __future__ import annotations

import functools

from ops import testing

from tls.ca import ClusterCAs

UUID = "1a2b3c4d-0000-4000-8000-000000000000"

ADDRESS = "198.18.0.10"


@functools.cache
def cluster_cas() -> ClusterCAs:
    return ClusterCAs.create("etcd")


def network(name: str, address: str) -> testing.Network:
    bound = testing.BindAddress([testing.Address(address)])
    return testing.Network(name, ingress_addresses=[address], bind_addresses=[bound])
