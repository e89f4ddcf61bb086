"""Sets up the process of a hook or an action.

`prepare` runs before the charm's packages are imported, so this module must import none of them.
"""

from __future__ import annotations

import contextlib
import gc
import os
import time
import warnings
from collections.abc import Generator

from machine import hook_lock

_UNOBSERVED = ("-joined", "leader-settings-changed")
_OBJECTS_PER_COLLECTION = 50_000  # With Python's default, importing gRPC starts many collections.
_STARTED = time.monotonic()


def prepare() -> None:
    """Tune the process for the charm's imports. Exit if the charm need not or cannot run."""
    hook_lock.hold()
    if os.environ.get("JUJU_DISPATCH_PATH", "").endswith(_UNOBSERVED):
        raise SystemExit
    from machine import interpreter  # Imported late, to keep the exit above quick.

    if problem := interpreter.select():
        raise SystemExit(interpreter.report_to_juju(problem))
    os.umask(0o022)  # etcd's user must be able to enter the folders that a hook creates.
    os.nice(5)  # A hook can wait for the CPU; etcd's heartbeats cannot.
    # `cryptography` would warn in every hook of a CA with the serial number 0, which etcd accepts.
    warnings.filterwarnings("ignore", "Parsed a serial number")
    gc.disable()  # The imports create many objects, and hardly any garbage.


@contextlib.contextmanager
def running_ops() -> Generator[None]:
    """Set up the process for `ops.main`, once the imports are done."""
    import pathlib

    from machine import files, journal_log

    hook_lock.record_startup(time.monotonic() - _STARTED)
    # Keep the ops state database in memory. The charm stores nothing in it, and on a full disk it
    # would fail every hook.
    name = f"{os.environ['JUJU_UNIT_NAME'].replace('/', '-')}.db"
    files.keep_in_memory(pathlib.Path(".unit-state.db"), name)
    journal_log.copy_records("hook.reconcile")  # for the `report` action
    gc.freeze()  # Keep the garbage collector from scanning the imported modules.
    gc.set_threshold(_OBJECTS_PER_COLLECTION)
    gc.enable()
    yield
    gc.freeze()  # The same at exit, for the modules that were imported late.
    if os.environ.get("JUJU_DISPATCH_PATH") == "hooks/remove":
        files.remove_from_memory(name)
