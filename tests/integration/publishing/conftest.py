"""Run `make dist` in a fresh clone of the current commit."""

import pathlib
import shutil
import subprocess
import tempfile

import base_image
import dist
import pytest

from integration.publishing import dist_files
from integration.publishing.dist_files import FOLDER, NAME, TAG
from minijuju.machines import image_recipe


@pytest.fixture(scope="session")
def recipe() -> image_recipe.Recipe:
    """The recipe of the image that has the Python of the charm's base."""
    if image_recipe.read(dist.ROOT).distribution != "ubuntu" and not shutil.which("micromamba"):
        pytest.skip("make dist needs Ubuntu or micromamba")
    return base_image.ensure()


@pytest.fixture(scope="session")
def charm(recipe) -> pathlib.Path:
    """The charm from `make dist`. Only the temporary clone gets a tag."""
    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    with tempfile.TemporaryDirectory(dir=FOLDER) as clone:
        dist_files.clone(pathlib.Path(clone))
        for command in (
            ["git", "tag", TAG],
            # A later patch of etcd should fail only test_bundled_releases_are_supported.
            ["make", "dist", f"NAME={NAME}", "ALLOW_OUTDATED=yes"],
        ):
            subprocess.run(command, cwd=clone, check=True, timeout=2000)
        shutil.copytree(f"{clone}/dist", FOLDER, dirs_exist_ok=True)
    (file,) = FOLDER.glob(f"{NAME}_ubuntu-*.charm")
    return file
