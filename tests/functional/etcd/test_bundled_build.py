"""The bundled programs say what they were built from."""

import subprocess

import pytest
import releases

from functional import minors


@pytest.mark.parametrize("minor", releases.BUNDLED)
def test_version_names_the_pinned_source_and_toolchain(minor: str):
    program = minors.BUILD / "etcd-releases" / releases.pinned(minor) / "etcd"
    output = subprocess.check_output([program, "--version"], text=True, timeout=60)
    fields, pins = dict(line.split(": ") for line in output.splitlines()), releases.PINS / minor
    assert fields["Git SHA"].startswith(f"go.etcd.io/etcd/server/v3 v{fields['etcd Version']} h1:")
    assert fields["Git SHA"] in (pins / "go.sum").read_text().splitlines()
    for host in ("amd64", "arm64"):
        assert f"-{fields['Go Version']}.linux-{host} " in (pins / "toolchain.sum").read_text()
