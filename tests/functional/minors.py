"""The etcd releases that the functional tests run against."""

import os
import pathlib

from etcd.server import service
from machine import processes

BUILD = pathlib.Path(__file__).resolve().parents[2] / "build"
ASKED = sorted((BUILD / "etcd-releases").iterdir()) if os.environ.get("ETCD_RELEASES") else []
"""The directories of the releases to test: one per minor version in `make releases`, else none."""


def install(patch, folder: pathlib.Path) -> None:
    """Make the release in `folder` the installed etcd, for this process and for its children.

    A child process does not see the patched `INSTALLED`, and looks for etcd on its PATH.
    """
    patch.setattr(service, "INSTALLED", folder)
    patch.setattr(processes, "PATH", f"{folder}:{processes.PATH}")
