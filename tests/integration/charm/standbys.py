"""Deploy a standby in the model of its primary."""

import pathlib

import bucket
from cluster_under_test import Cluster

APP = "standby"


def deploy(
    primary: Cluster,
    charm: pathlib.Path,
    address: str,
    config: dict[str, str] | None = None,
    units: int = 3,
) -> Cluster:
    """Deploy units that follow the bucket at `address`, and wait for their first proofs."""
    juju = primary.juju
    secret = primary.run("export-credentials").results["secret-id"]
    export = juju.add_secret("export", {"export": juju.cli("show-secret", secret, "--reveal")})
    juju.deploy(charm, APP, num_units=units, config={"standby-of": str(export), **(config or {})})
    juju.grant_secret(export, APP)
    bucket.use(juju, address, APP)
    standby = Cluster(juju, APP)
    for number in range(units):
        standby.says(f"{APP}/{number}", "proven at", 600)
    return standby
