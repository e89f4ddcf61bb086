"""Write the samples of the formats that 6d034506 added. `write_samples.py` calls this module."""

from __future__ import annotations

import dataclasses
import pathlib
from typing import Any

import added_in_6c38938e
from sample_tools import load, save

HERE = pathlib.Path()


def build_memory() -> Any:
    remote = load("backup.remote.settings").from_config("/mnt/backups", "")
    return load("backup.continuity.missing").FolderMemory(HERE / "folders", remote, "prod")


def publish(peers: Any) -> None:
    """Add the keys and secrets that are newer than d4dee071 to the peer relation."""
    added_in_6c38938e.publish(peers)
    peers.set_state(load("hook.backups.manager").FOLDER_KEY, build_memory().name)


def save_files(work: pathlib.Path, *pacing: Any) -> None:
    """Save a local snapshot, a folder memory and the name of a revert marker.

    `pacing` holds the further arguments that the commit's `LocalStore.add` needs.
    """
    listing = load("backup.catalog.listing")
    text = (HERE / "manifest.json").read_text()
    manifest = load("backup.catalog.manifest").Manifest.from_json(text)
    size = (work / "packed").write_text("PLACEHOLDER\n")
    local = dataclasses.replace(manifest, stored_size=size)
    load("backup.local.store").LocalStore(HERE).add(local, work / "packed", *pacing)
    build_memory().remember(listing.Listing((), has_owner_file=True).with_backup(manifest))
    save("reverted-name.txt", listing.REVERTED.format(manifest.cluster_id))
