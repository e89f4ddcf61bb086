"""Hardening options that restrict the charm's systemd services to what they need."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

STRICT: Mapping[str, str] = {
    "UMask": "0077",
    # Services start through `env -i`, which clears their environment. systemd must unset these
    # variables before it runs `env`, because they would affect the `env` program itself.
    "UnsetEnvironment": "LD_PRELOAD LD_LIBRARY_PATH LD_AUDIT",
    "NoNewPrivileges": "yes",
    "CapabilityBoundingSet": "",
    "AmbientCapabilities": "",
    "ProtectSystem": "strict",
    "ProtectHome": "yes",
    "PrivateTmp": "yes",
    "PrivateDevices": "yes",
    "ProtectProc": "invisible",
    "ProtectKernelTunables": "yes",
    "ProtectKernelModules": "yes",
    "ProtectKernelLogs": "yes",
    "ProtectControlGroups": "yes",
    "ProtectClock": "yes",
    "ProtectHostname": "yes",
    "RestrictAddressFamilies": "AF_UNIX AF_INET AF_INET6",
    "RestrictNamespaces": "yes",
    "RestrictRealtime": "yes",
    "RestrictSUIDSGID": "yes",
    "LockPersonality": "yes",
    "MemoryDenyWriteExecute": "yes",
    "RemoveIPC": "yes",
    "KeyringMode": "private",
    "SystemCallArchitectures": "native",
    "SystemCallFilter": "@system-service",
    "SystemCallErrorNumber": "EPERM",
}
"""See systemd.exec(5). Without capabilities, even root cannot access other users' files."""


def unit_settings(writable: Iterable[str] = (), **changes: str) -> str:
    """Return the hardening options as lines of a unit file.

    The service may also write to the paths in `writable`; systemd ignores any that are missing.
    `changes` overrides options.
    """
    settings = {**STRICT, **changes}
    settings |= {"ReadWritePaths": " ".join(quote_path(f"-{path}") for path in writable)}
    return "".join(f"{name}={value}\n" for name, value in settings.items())


def quote_path(path: str) -> str:
    """Return a path as one entry of a list of paths in a unit file, such as `ReadWritePaths`.

    systemd reads quotes and backslashes in such a list, but not C's escapes. A plain path stays as
    it is, so that the unit does not change.

    Raises:
        ValueError: the path has a line break, which a unit file cannot hold.
    """
    if "\n" in path or "\r" in path:
        raise ValueError("a path in a systemd unit must not have a line break")
    escaped = re.sub(r'["\\]', r"\\\g<0>", path).replace("%", "%%")
    return f'"{escaped}"' if re.search(r"""[\s"'\\]""", path) else escaped
