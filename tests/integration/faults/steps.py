"""Make a unit's hooks die or pause before or after a step. See `boundaries`."""

import pathlib
import shlex
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster_under_test import Cluster

_SCRIPT = pathlib.Path(__file__).with_name("boundaries.py")
_ORDERS, _HELD = "/run/etcd-boundaries", "/run/etcd-held"


def order(cluster: Cluster, unit: str, orders: Iterable[str]) -> None:
    """Replace a unit's orders, which look like `kill after Start` or `hold before Commit`."""
    cluster.juju.scp(str(_SCRIPT), f"{unit}:/tmp/boundaries.py")
    lines = shlex.quote("\n".join(orders))
    cluster.shell(
        unit,
        f"echo {lines} > {_ORDERS}; rm -f {_HELD}; for d in {_packages(unit)}; "
        "do cp /tmp/boundaries.py $d/; echo import boundaries > $d/boundaries.pth; done",
    )


def installed(cluster: Cluster, unit: str) -> bool:
    """Return whether the charm is on the unit's machine yet, so that it can be given orders."""
    return "ops" in cluster.shell(unit, f"ls {_packages(unit)}", ok=False).split()


def _packages(unit: str) -> str:
    return (
        f"/var/lib/juju/agents/unit-{unit.replace('/', '-')}/charm/venv/lib/python3*/site-packages"
    )


def left(cluster: Cluster, unit: str) -> str:
    """Return the unit's remaining orders: unused `kill` orders, and all `hold` orders."""
    return cluster.shell(unit, f"cat {_ORDERS} 2>/dev/null || true")


def is_held(cluster: Cluster, unit: str, boundary: str) -> bool:
    """Return whether a hook of the unit is paused at this boundary."""
    return boundary in cluster.shell(unit, f"cat {_HELD} 2>/dev/null || true")


def release(cluster: Cluster, unit: str) -> None:
    """Delete a unit's orders, which lets its hooks continue."""
    cluster.shell(unit, f"rm -f {_ORDERS}")
