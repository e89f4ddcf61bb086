"""Runs the start script of `etcd.service` in a temporary folder."""

from __future__ import annotations

import pathlib
import subprocess

from etcd import listening
from etcd.server import hold, service
from support import state_files


def redirect(monkeypatch, folder: pathlib.Path) -> None:
    """Move the files that the script uses in /run to a folder."""
    for module, names in (
        (service, ("STARTED", "UNCHECKED_CONFIG", "JOINED_CONFIG")),
        (listening, ("RUNNING",)),
        (hold, ("CONFIG", "CRL_LINK")),
    ):
        for name in names:
            monkeypatch.setattr(module, name, folder / getattr(module, name).name)
    state_files.redirect(monkeypatch, folder, hold.REQUEST)


def prepare_start(data_root: pathlib.Path) -> str:
    """Run the script up to the start of etcd. Return the configuration file that etcd gets."""
    script = service.render_start_script().replace("exec ", "echo ")
    command = ["/bin/sh", "-c", script, "start.sh", data_root]
    return subprocess.check_output(command, text=True, timeout=60, umask=0o077).split()[-1]
