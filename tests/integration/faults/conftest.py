"""Reuse the integration tests' fixtures for the fault tests."""

from __future__ import annotations

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parents[1] / "integration" / "charm"))

from integration.charm.conftest import cluster, easyrsa_charm, etcd_charm, juju_model  # noqa: F401
from integration.conftest import *  # noqa: F403
from integration.conftest import _agent_version, _skip_elsewhere  # noqa: F401
