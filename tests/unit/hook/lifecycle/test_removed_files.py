"""A removal deletes every file of the keeper, and every tarball with a private key."""

from __future__ import annotations

import pathlib

import pytest

from backup import keeper_files
from hook.certificates import scraper_clients
from hook.lifecycle import removal
from machine import files
from tls import client_archive


@pytest.mark.parametrize("module", [keeper_files, client_archive, scraper_clients])
def test_removal_covers_each_path_of_a_module(module):
    public = (value for name, value in vars(module).items() if not name.startswith("_"))
    paths = [value for value in public if isinstance(value, pathlib.Path)]
    removed = (*removal.paths_to_remove(), files.MEMORY)
    assert paths
    assert [path for path in paths if not any(map(path.is_relative_to, removed))] == []
