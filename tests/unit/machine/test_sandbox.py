"""A path in a unit file reaches systemd as it was typed."""

from __future__ import annotations

import os
import shutil
import subprocess

import pytest

from machine import sandbox

PATHS = [
    "/srv/my backups",
    "/srv/Bob's",
    '/srv/"a"',
    "/srv/100%n",
    "/srv/a\\x20",
    "/srv/b\\",
    "/$c",
]


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd")
def test_systemd_reads_each_writable_path_unchanged(tmp_path):
    unit = tmp_path / "paths.service"
    head = "[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/true\n"
    unit.write_text(head + sandbox.unit_settings(PATHS))
    # At this level, systemd prints the unit as it has parsed it.
    environment = {**os.environ, "SYSTEMD_LOG_LEVEL": "debug"}
    command = ["systemd-analyze", "verify", "--man=no", str(unit)]
    printed = subprocess.run(command, env=environment, capture_output=True, text=True).stdout
    lines = [line.strip() for line in printed.splitlines()]
    assert f"ReadWritePaths: {' '.join(f'-{path}' for path in PATHS)}" in lines


def test_line_break_in_a_path_adds_no_setting():
    with pytest.raises(ValueError, match="line break"):
        sandbox.unit_settings(["/srv\nExecStartPre=/bin/false"])
