"""Kill or pause the charm before or after a step. A `.pth` file in a unit's venv imports this.

`/run/etcd-boundaries` has one order per line, such as `kill before Adopt` or `hold after Commit
confirmed`. A `kill` order kills the first process that reaches that boundary, and is then deleted.
A `hold` order makes the process write the boundary to `/run/etcd-held`, and wait until the line is
removed. A boundary can also be a change to a file, as in `hold before os.rename current`.
"""

import importlib.machinery
import os
import pathlib
import signal
import sys
import time

ORDERS = pathlib.Path("/run/etcd-boundaries")
HELD = pathlib.Path("/run/etcd-held")
LOOP = "hook.reconcile.driver"


def _orders() -> list[str]:
    try:
        return ORDERS.read_text().splitlines()
    except OSError:
        return []


def _boundary(moment: str, step) -> None:
    """Replace `hook.reconcile.driver.boundary`, which runs before and after each step."""
    confirmed = getattr(getattr(step, "generation", None), "confirmed", False)
    kind = type(step).__name__
    _obey(f"{moment} {kind} confirmed" if kind == "Commit" and confirmed else f"{moment} {kind}")


def _audit(event: str, arguments: tuple) -> None:
    if event in ("os.rename", "shutil.rmtree"):
        _obey(f"before {event} {os.path.basename(arguments[0])}")


def _obey(name: str) -> None:
    if f"kill {name}" in (left := _orders()):
        left.remove(f"kill {name}")
        ORDERS.write_text("\n".join(left))
        os.kill(os.getpid(), signal.SIGKILL)
    while f"hold {name}" in _orders():
        HELD.write_text(name)
        time.sleep(0.05)


class _Seam:
    """An import hook that installs `_boundary` when the process imports the driver module."""

    @staticmethod
    def find_spec(name, path=None, target=None):
        if name != LOOP:
            return None
        spec = importlib.machinery.PathFinder.find_spec(name, path, target)
        load = spec.loader.exec_module

        def loaded(module) -> None:
            load(module)
            module.boundary = _boundary
            sys.addaudithook(_audit)

        spec.loader.exec_module = loaded
        return spec


sys.meta_path.insert(0, _Seam)
