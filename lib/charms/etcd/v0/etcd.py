"""Use an etcd cluster from another charm through the `etcd` interface.

In `metadata.yaml`:

    requires:
      etcd:
        interface: etcd

In any hook that configures the charm's workload:

    from charms.etcd.v0 import etcd

    cluster = etcd.EtcdRequirer(self, "etcd")
    if cluster.write(pathlib.Path("/etc/my-app/etcd")):
        restart_my_app()
    credentials = cluster.credentials()   # None until the cluster is ready

It works with any provider of the interface, including the classic etcd charm.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pathlib

    import ops

LIBID = "0f08006877854638a6e873735b0bda94"
LIBAPI = 0
LIBPATCH = 4

FILES = ("ca.crt", "client.crt", "client.key")


@dataclasses.dataclass(frozen=True)
class Credentials:
    """Everything that a client needs to connect to the cluster.

    Attributes:
        endpoints: client URLs, such as `https://198.18.0.10:2379`.
        client_cert: the PEM client certificate.
        client_key: its PEM private key.
        client_ca: the PEM bundle of CAs that verifies the servers.
        version: etcd's version, or "" if the provider does not publish it.
    """

    endpoints: tuple[str, ...]
    client_cert: str
    client_key: str = dataclasses.field(repr=False)
    client_ca: str
    version: str = ""

    @property
    def connection_string(self) -> str:
        """The endpoints joined by commas, as etcdctl and most clients expect."""
        return ",".join(self.endpoints)


class EtcdRequirer:
    """The relation to an etcd cluster. It holds no state, so create one wherever you need it.

    Args:
        charm: the requiring charm.
        endpoint: the name of its endpoint with the `etcd` interface.
    """

    def __init__(self, charm: ops.CharmBase, endpoint: str = "etcd"):
        self._charm = charm
        self._endpoint = endpoint

    @property
    def related(self) -> bool:
        """Whether a cluster is related, even if it is not ready yet."""
        return self._relation is not None

    def credentials(self) -> Credentials | None:
        """Return the credentials, or None until the cluster has published all of them."""
        relation = self._relation
        if relation is None:
            return None
        for unit in _units_by_preference(relation):
            bag = relation.data[unit]
            endpoints = tuple(filter(None, bag.get("connection_string", "").split(",")))
            pems = [bag.get(key, "") for key in ("client_cert", "client_key", "client_ca")]
            if endpoints and all(pems):
                return Credentials(endpoints, *pems, version=bag.get("version", ""))
        return None

    def write(self, directory: pathlib.Path) -> bool:
        """Write `ca.crt`, `client.crt` and `client.key` to `directory`.

        Each file is replaced atomically, and only the owner can read the key. While the cluster
        publishes no credentials, existing files are kept.

        Returns:
            Whether any file changed.
        """
        found = self.credentials()
        if found is None:
            return False
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        contents = (found.client_ca, found.client_cert, found.client_key)
        changed = [
            _write(directory / name, content)
            for name, content in zip(FILES, contents, strict=True)
        ]
        return any(changed)

    @property
    def _relation(self) -> ops.Relation | None:
        relations = self._charm.model.relations[self._endpoint]
        return next((each for each in relations if each.active), None)


def _units_by_preference(relation: ops.Relation) -> list[ops.Unit]:
    """Return the provider's units, beginning with the oldest unit that still exists.

    All units publish the same credentials. But Juju 4 can keep showing a unit that was removed
    with `--force`, and that unit's databag goes out of date. Each unit therefore publishes
    `first_unit`, the lowest unit number that is still in use. That number never decreases, so the
    highest published value is the current value.
    """
    published = (relation.data[unit].get("first_unit", "") for unit in relation.units)
    first = max((int(text) for text in published if text.isdecimal()), default=0)

    def rank(unit: ops.Unit) -> tuple[bool, int]:
        number = int(unit.name.rpartition("/")[2])
        return number < first, number

    return sorted(relation.units, key=rank)


def _write(path: pathlib.Path, content: str) -> bool:
    with contextlib.suppress(FileNotFoundError):
        if path.read_text() == content:
            return False
    temporary = path.with_name(f".{path.name}.new")
    temporary.unlink(missing_ok=True)
    mode = 0o600 if path.suffix == ".key" else 0o644
    with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w") as file:
        file.write(content)
    temporary.replace(path)
    return True
