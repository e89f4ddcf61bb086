"""Build the keeper's configuration and status for tests.

The builders, and `any_record.replace`, take the fields of every part as plain keywords.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from backup import keeper_files
from backup.keeper_files import INPUTS, SECRETS
from backup.keeper_status import Status
from cluster.model.mode import Mode
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib

    from tls import pem_files


def build(
    unit: str = "etcd/0",
    local: str = "https://127.0.0.1:2379",
    *,
    tls: pem_files.TLSFiles | None = None,
    folder: pathlib.Path | None = None,
    **changes: Any,
) -> keeper_files.Config:
    """Return the configuration of one unit that takes no backups.

    Args:
        unit: the unit's name.
        local: the client URL of its etcd, which is the only endpoint.
        tls: the client certificate. Defaults to files that do not exist.
        folder: where the working directory and the secrets are.
        changes: other fields to set.
    """
    config = keeper_files.Config(
        keeper_files.UnitIdentity(unit, unit.replace("/", "-")),
        keeper_files.Lineage(generation=1, token="t"),
        keeper_files.MemberConnection((local,), local, "ca", "cert", "key"),
        keeper_files.Storage("here", str(SECRETS), remote="remote"),
        keeper_files.BackupOptions(interval=0.0, retention=""),
    )
    given: dict[str, Any] = {}
    if tls is not None:
        given |= {"ca": str(tls.ca), "cert": str(tls.cert), "key": str(tls.key)}
    if folder is not None:
        given |= {"workdir": str(folder / "work"), "secrets": str(SECRETS.inside(folder))}
    return replace(config, **given | changes)


def inputs(config: keeper_files.Config, **changes: Any) -> keeper_files.Inputs:
    """Return the inputs of a keeper in an ordinary cluster."""
    return keeper_files.Inputs(**{"mode": Mode(), "optional_config": config, **changes})


def write(path: pathlib.Path, config: keeper_files.Config, **changes: Any) -> None:
    """Store a configuration, and any other inputs, in the file `path`."""
    keeper_files.update(INPUTS.at(path), optional_config=config, **changes)


def read(path: pathlib.Path) -> keeper_files.Inputs:
    """Return the inputs in the file `path`."""
    return INPUTS.at(path).load()


def write_secrets(folder: pathlib.Path, **changes: Any) -> None:
    """Change the secrets of the configurations that were built with this `folder`."""
    keeper_files.update(SECRETS.inside(folder), **changes)


def status(**changes: Any) -> Status:
    """Return the status of a keeper that has done nothing, with these fields set."""
    return replace(Status(), **changes)


def healthy_status(now: float, **changes: Any) -> Status:
    """Return a healthy status: the newest backup is ten minutes old, and one is verified."""
    plain: dict[str, Any] = {
        "at": now, "unit": "etcd/0", "role": "holder", "interval": 3600.0, "count": 3,
        "newest": "b", "newest_at": now - 600, "newest_revision": 90, "newest_seconds": 20.0,
        "revision": 100, "verified_id": "a", "verified_at": now - 7200,
    }  # fmt: skip
    return status(**plain | changes)
