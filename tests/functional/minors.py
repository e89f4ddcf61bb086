"""The releases of etcd on which a run of the tests is asked to try the code."""

from __future__ import annotations

import os
import pathlib

BUILD = pathlib.Path(__file__).resolve().parents[2] / "build"
ASKED = sorted((BUILD / "etcd-releases").iterdir()) if os.environ.get("ETCD_RELEASES") else []
"""Their directories: one of each minor in `make releases`, else none."""
