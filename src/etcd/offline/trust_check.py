"""Checks that etcd can load a certificate before the members are made to trust it.

etcd does not start if it cannot parse one of its trusted CAs, and Go rejects some certificates
that Python accepts. `etcdctl` is from the same release and loads its CAs with the same code.
"""

from __future__ import annotations

import pathlib
import tempfile
from typing import TYPE_CHECKING

import errors
from machine import processes

if TYPE_CHECKING:
    from tls.pem_files import TLSFiles


def can_load(pem: bytes, etcdctl: pathlib.Path, endpoint: str, tls: TLSFiles) -> bool:
    """Return whether `etcdctl` still reaches a member with `pem` added to its trusted CAs.

    Raises:
        errors.ToolError: `etcdctl` cannot reach the member even without `pem`.
    """
    trusted = tls.ca.read_bytes()

    def connects(bundle: bytes) -> bool:
        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder, "ca.pem")
            path.write_bytes(bundle)
            files = (f"--cacert={path}", f"--cert={tls.cert}", f"--key={tls.key}")
            command = (str(etcdctl), f"--endpoints={endpoint}", *files, "endpoint", "status")
            return not processes.run_tool(command, environment={"ETCDCTL_API": "3"}).returncode

    if connects(trusted + pem):
        return True
    if not connects(trusted):
        raise errors.ToolError(f"etcdctl cannot reach {endpoint} to check a client certificate")
    return connects(trusted + pem)  # The first failure may have been transient.
