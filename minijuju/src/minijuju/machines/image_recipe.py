"""The recipe of a machine image: the distribution, and the packages that a project adds.

A project lists its packages in its `pyproject.toml`::

    [tool.minijuju]
    image-packages = ["jq"]            # installed on every machine
    repository-packages = ["nginx"]    # installable with apt, including dependencies

Without this table, the repository holds `DEFAULT_REPOSITORY`.
"""

import dataclasses
import hashlib
import json
import os
import pathlib
import tomllib
from typing import Any

from minijuju.machines import system

SCHEMA = 4
"""Part of every recipe's digest. Increment it when the builder changes, to force a rebuild."""
DEBIAN_SUITE = "trixie"
DEFAULT_REPOSITORY = (
    "easy-rsa",
    "etcd-client",
    "etcd-server",
    "fuse3",
    "nftables",
    "rclone",
    "zstd",
)
"""Packages that machines can install if no project names any: enough for the etcd charm."""


@dataclasses.dataclass(frozen=True)
class Recipe:
    """Everything that determines an image's contents. The field names are part of the digest.

    Attributes:
        distribution: `debian` or `ubuntu`.
        suite: the release's code name, such as `trixie`.
        architecture: the architecture, as dpkg names it.
        packages: the packages to install in addition to the base packages.
        repository: the packages for the local apt repository. Their dependencies are added.
        schema: see `SCHEMA`.
    """

    distribution: str
    suite: str
    architecture: str
    packages: tuple[str, ...] = ()
    repository: tuple[str, ...] = ()
    schema: int = SCHEMA

    @property
    def digest(self) -> str:
        """A hash of the recipe in twelve hexadecimal digits. It is the image's cache key."""
        text = json.dumps(dataclasses.asdict(self), sort_keys=True)
        return hashlib.sha256(text.encode()).hexdigest()[:12]


def read(project: pathlib.Path | None = None) -> Recipe:
    """Return the recipe for this host and a project.

    The environment variable MINIJUJU_SUITE selects another release of the host's distribution.

    Args:
        project: a directory with a `pyproject.toml`. The default is the nearest directory, from
            the working directory upwards, whose file has a `[tool.minijuju]` table.
    """
    release = system.os_release()
    distribution = "ubuntu" if release.get("ID") == "ubuntu" else "debian"
    suite = release.get("VERSION_CODENAME", "") if distribution == "ubuntu" else DEBIAN_SUITE
    table = project_table(project)
    if table is None:
        table = {"repository-packages": DEFAULT_REPOSITORY}
    return Recipe(
        distribution=distribution,
        suite=os.environ.get("MINIJUJU_SUITE") or suite,
        architecture=system.run("dpkg", "--print-architecture").strip(),
        packages=tuple(sorted(table.get("image-packages", []))),
        repository=tuple(sorted(table.get("repository-packages", []))),
    )


def project_table(project: pathlib.Path | None = None) -> dict[str, Any] | None:
    """Return the ``[tool.minijuju]`` table that applies (see `read`), or None if there is none."""
    here = pathlib.Path.cwd()
    folders = [project] if project else [here, *here.parents]
    for folder in folders:
        path = folder / "pyproject.toml"
        if path.is_file():
            with path.open("rb") as handle:
                table = tomllib.load(handle).get("tool", {}).get("minijuju")
            if table is not None:
                return table
    return None


def cache() -> pathlib.Path:
    """Return the cache directory for images: $MINIJUJU_CACHE or `/var/cache/minijuju`."""
    return pathlib.Path(os.environ.get("MINIJUJU_CACHE") or "/var/cache/minijuju")


def path(recipe: Recipe) -> pathlib.Path:
    """Return the root directory of a recipe's image, whether or not it has been built."""
    return cache() / "images" / recipe.digest / "root"
