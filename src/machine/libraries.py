"""Find processes that still run the old code of an updated system library.

On Ubuntu, needrestart restarts such services right after apt has run. That could restart several
members at once and lose quorum. So the charm excludes its services from needrestart, and restarts
them itself.
"""

from __future__ import annotations

import pathlib
from collections.abc import Iterable

from machine import files, procfs

NEEDRESTART_CONFIG = pathlib.Path("/etc/needrestart/conf.d/etcd-charm.conf")
_NEEDRESTART_RULE = r"""# Written by the charm; changes made here are lost.
# The charm restarts these services itself after a library update, one etcd member at a time.
$nrconf{override_rc}{qr(^etcd(-(keeper|share|loan|install|failed|orphaned|wake|wake-.+|trial-.+))?\.service$)} = 0;
"""  # noqa: E501
_SYSTEM_FOLDERS = ("/usr/lib", "/usr/lib64", "/lib", "/lib64")


def exclude_from_needrestart() -> None:
    """Configure needrestart to skip the charm's services, even if it is not installed yet."""
    for folder in (NEEDRESTART_CONFIG.parent.parent, NEEDRESTART_CONFIG.parent):
        if not folder.is_dir():
            files.ensure_dir(folder)
    files.write(NEEDRESTART_CONFIG, _NEEDRESTART_RULE)


def outdated(pids: Iterable[int], *, interpreter: bool = False) -> list[pathlib.Path]:
    """Return the system libraries that were replaced since these processes loaded them.

    With `interpreter`, include the system's Python, which is a program rather than a library.
    """
    prefixes = tuple(f"{folder}/" for folder in _SYSTEM_FOLDERS)
    if interpreter:
        prefixes += ("/usr/bin/python",)
    replaced = {path for pid in pids for path in procfs.replaced_code(pid)}
    return sorted(path for path in replaced if str(path).startswith(prefixes))
