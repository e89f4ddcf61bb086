"""Provide a machine image that has the Python version of the charm's Ubuntu base.

On Ubuntu, that is minijuju's usual image. Debian's image has another Python, so a charm that is
packed in it does not run on Ubuntu. On Debian, this script therefore copies the image, and
installs Ubuntu 24.04's version of Python from conda-forge in the copy.

The script prints the value of MINIJUJU_SUITE that makes minijuju start machines from that image.
"""

import dataclasses
import pathlib
import shutil
import subprocess
import sys
from typing import NamedTuple

import go_toolchain

from minijuju.machines import image, image_recipe, system

ROOT = pathlib.Path(__file__).resolve().parent.parent


class Base(NamedTuple):
    """The versions of Python and of the C library in an Ubuntu release."""

    python: str
    glibc: tuple[int, int]


BASES = {"24.04": Base("3.12", (2, 39)), "26.04": Base("3.14", (2, 43))}
_PYTHON = BASES["24.04"].python
_PREFIX = "/usr/local/lib/base-python"
_REVISION = 3
"""Raise this when the image's content changes, so that a cached image is not used."""


def ensure() -> image_recipe.Recipe:
    """Create the image if it is missing, and return its recipe.

    Raises:
        system.Error: micromamba is needed and is missing, or a step failed.
    """
    usual = image_recipe.read(ROOT)
    source = image.ensure(usual).parent
    if usual.distribution == "ubuntu":
        return usual
    recipe = dataclasses.replace(usual, suite=f"{usual.suite}+python{_PYTHON}-{_REVISION}")
    go_toolchain.create_once(image_recipe.path(recipe).parent, lambda new: _build(source, new))
    return recipe


def _build(source: pathlib.Path, target: pathlib.Path) -> None:
    if not (micromamba := shutil.which("micromamba")):
        raise system.Error(
            f"A charm for Ubuntu 24.04 needs Python {_PYTHON}, which Debian does not have. "
            "Install micromamba, which can download it, or run this on Ubuntu."
        )
    print(f"Copying the machine image to add Python {_PYTHON} (first run only)", file=sys.stderr)
    root = target / "root"
    copy = ["cp", "--archive", "--reflink=auto", f"{source}/.", str(target)]
    install = [micromamba, "create", "--yes", "--quiet", "--always-copy"]
    install += [f"--prefix={root}{_PREFIX}", f"--relocate-prefix={_PREFIX}"]
    install += ["--override-channels", "--channel=conda-forge", f"python={_PYTHON}", "pip"]
    try:
        for command in (copy, install):
            subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=900, umask=0o022)
    except subprocess.SubprocessError as error:
        raise system.Error(f"Cannot make an image with Python {_PYTHON}: {error}") from error
    # Charms find `python3` on PATH. Debian's own programs still need /usr/bin/python3.
    (root / "usr/local/bin/python3").symlink_to(f"{_PREFIX}/bin/python{_PYTHON}")
    # A charm's virtual environment expects the standard library where Ubuntu has it.
    (root / f"usr/lib/python{_PYTHON}").symlink_to(f"{_PREFIX}/lib/python{_PYTHON}")


if __name__ == "__main__":
    try:
        print(ensure().suite)
    except system.Error as failure:
        sys.exit(f"ERROR {failure}")
