"""Deploy the repository's bundle, with test charms instead of the charms from Charmhub."""

import pathlib
import shutil
import subprocess
import sys
from typing import TYPE_CHECKING, Any

import yaml

if TYPE_CHECKING:
    from collections.abc import Sequence

    import jubilant

ROOT = pathlib.Path(__file__).parents[3]
TEST_CHARMS = ROOT / "tests" / "support" / "charms"


def pack(name: str, folder: pathlib.Path) -> str:
    """Pack one of the test charms into a folder, and return the file's path."""
    command = [sys.executable, TEST_CHARMS / "pack.py", TEST_CHARMS / name, folder]
    return subprocess.check_output(command, text=True, timeout=60).strip()


def deploy(
    juju: jubilant.Juju,
    folder: pathlib.Path,
    overlay: str,
    applications: dict[str, Any],
    relations: Sequence[list[str]] = (),
) -> None:
    """Deploy bundle.yaml with one of its overlays.

    Args:
        juju: the model.
        folder: a folder for temporary files.
        overlay: the name of a file in overlays/.
        applications: the settings to override, by application. EasyRSA's are added.
        relations: the pairs of endpoints to relate in addition.
    """
    local = folder / "local.yaml"
    easyrsa = {"easyrsa": {"charm": pack("easyrsa", folder)}}
    # Juju rejects a local charm that has a channel.
    changed = {name: {"channel": "", **each} for name, each in (easyrsa | applications).items()}
    overrides = {"applications": changed, "relations": list(relations)}
    local.write_text(yaml.safe_dump(overrides))
    # An overlay may include a file from the folder above it, which the caller has written.
    copied = shutil.copytree(ROOT / "overlays", folder / "overlays") / overlay
    overlays = ("--overlay", str(copied), "--overlay", str(local))
    juju.cli("deploy", str(ROOT / "bundle.yaml"), *overlays)
