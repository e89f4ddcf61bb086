"""A removal deletes the state files, and every tarball with a private key."""

from __future__ import annotations

import pathlib

import pytest
import state_declarations

from backup import keeper_files
from hook.certificates import scraper_clients
from hook.lifecycle import machine_owner, removal
from machine import files
from tls import client_archive

# Read at import, before fixtures redirect some of the paths.
REMOVED = (*removal.paths_to_remove(), files.MEMORY, machine_owner.STATE_DIR)
KEPT = ("/var/lib/etcd/", "/var/lib/etcd-removed/", "/usr/local/lib/")  # data and releases
PATHS = {
    f"{module.__name__}.{name}": value
    for module in (keeper_files, client_archive, scraper_clients)
    for name, value in vars(module).items()
    if isinstance(value, pathlib.Path) and not name.startswith("_")
} | {
    name: file.path
    for name, file in state_declarations.find_all().items()
    if not str(file).startswith(KEPT)
}


@pytest.mark.parametrize("name", PATHS)
def test_removal_deletes_the_path(name):
    assert any(map(PATHS[name].is_relative_to, REMOVED))
