"""Find the etcd 3.4 that a test runs on the host, and see whether it listens."""

import pathlib
import shutil
import socket

ROOT = pathlib.Path(__file__).parents[3]


def binary(name: str) -> str:
    """Return the path of an etcd 3.4 binary, preferring the copy that the functional tests use."""
    found = ROOT / "build" / "etcd-3.4" / name
    return str(found) if found.exists() else str(shutil.which(name))


def listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
