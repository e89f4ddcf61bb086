"""The name, version and folder of the files that these tests build with `make dist`."""

import pathlib
import subprocess

import dist

NAME = "etcd-dist-check"
TAG = "dist-check"
FOLDER = dist.ROOT / "build" / "dist-check"
"""The files stay here after the tests."""


def clone(folder: pathlib.Path, *options: str) -> None:
    """Clone the current commit into a new or empty folder."""
    reader = "--upload-pack=git -c 'safe.directory=*' upload-pack"  # Root reads others' checkouts.
    command = ["git", "clone", "--quiet", "--no-tags", "--depth=1", reader, *options]
    subprocess.run([*command, dist.ROOT.as_uri(), folder], check=True, timeout=600)
