"""Upstream etcd 3.4 exits on most architectures unless a variable names the architecture."""

from __future__ import annotations

import os
import types

import pytest

from etcd.release import tarball
from etcd.server import service

# The check comes before the command line is read, so it applies to `--version` as well.
ETCD = """#!/bin/sh
if [ "$ETCD_UNSUPPORTED_ARCH" != {architecture} ]; then
    echo "etcd on unsupported platform without ETCD_UNSUPPORTED_ARCH={architecture} set"
    exit 1
fi
echo "running etcd on unsupported architecture since ETCD_UNSUPPORTED_ARCH is set"
echo "etcd Version: 3.4.37"
"""


@pytest.mark.parametrize("read_version", [service.version, tarball._version])
def test_version_check_sets_unsupported_arch(tmp_path, monkeypatch, read_version):
    monkeypatch.setattr(os, "uname", lambda: types.SimpleNamespace(machine="aarch64"))
    program = tmp_path / "etcd"
    program.write_text(ETCD.format(architecture="arm64"))
    program.chmod(0o755)
    assert read_version(program) == (3, 4, 37)
