"""Create system users.

`charmhelpers` is imported inside a function, because it can be imported only on Ubuntu and CentOS.
"""

from __future__ import annotations

import pwd
from typing import TYPE_CHECKING, Any

from machine import processes

if TYPE_CHECKING:
    import pathlib

_NO_SHELL = "/usr/sbin/nologin"


def ensure_user(name: str, home: pathlib.Path) -> None:
    """Create a system user with its own group and no shell.

    If the user exists with a login shell, the shell is disabled.
    """
    try:
        if not pwd.getpwnam(name).pw_shell.endswith(("/nologin", "/false")):
            processes.check_output(["usermod", "--shell", _NO_SHELL, name])
    except KeyError:
        from charmhelpers.core import host  # type: ignore[import-untyped]

        charmhelpers: Any = host
        charmhelpers.add_group(name, system_group=True)
        charmhelpers.adduser(
            name,
            shell=_NO_SHELL,
            system_user=True,
            primary_group=name,
            home_dir=str(home),
        )
