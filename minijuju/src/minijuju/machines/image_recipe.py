"""What is in a machine image: the distribution, and what a project adds to it.

A project names its packages under ``[tool.minijuju]`` in its ``pyproject.toml``::

    [tool.minijuju]
    image-packages = ["jq"]            # installed in every machine
    repository-packages = ["nginx"]    # to be had by apt-get install, with all they depend on

Without such a table, the repository holds `DEFAULT_REPOSITORY`.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import os
import pathlib
from typing import Any

from minijuju.machines import system

try:
    import tomllib
except ModuleNotFoundError:  # Python 3.10
    import tomli as tomllib  # pyright: ignore[reportMissingImports]

SCHEMA = 3
"""Part of every recipe's digest: raise it when what the builder does changes."""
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
    """All that decides what is in an image.

    Attributes:
        distribution: ``debian`` or ``ubuntu``.
        suite: its code name, such as ``trixie``.
        architecture: dpkg's name for the machine's architecture.
        packages: installed besides the basic ones.
        repository: in the local apt repository, with all they depend on.
        schema: see SCHEMA.
    """

    distribution: str
    suite: str
    architecture: str
    packages: tuple[str, ...] = ()
    repository: tuple[str, ...] = ()
    schema: int = SCHEMA

    @property
    def digest(self) -> str:
        """Twelve hexadecimal digits that change when the recipe does."""
        text = json.dumps(dataclasses.asdict(self), sort_keys=True)
        return hashlib.sha256(text.encode()).hexdigest()[:12]


def read(project: pathlib.Path | None = None) -> Recipe:
    """The recipe for this host and a project.

    Args:
        project: a directory with a ``pyproject.toml``; by default the nearest one at or above
            the working directory that has a ``[tool.minijuju]`` table.

    The environment variable MINIJUJU_SUITE names another suite of the host's distribution.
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
    """The directory of built images: $MINIJUJU_CACHE or ``/var/cache/minijuju``."""
    return pathlib.Path(os.environ.get("MINIJUJU_CACHE") or "/var/cache/minijuju")


def path(of: Recipe) -> pathlib.Path:
    """The root directory that this recipe's image has or will have."""
    return cache() / "images" / of.digest / "root"
