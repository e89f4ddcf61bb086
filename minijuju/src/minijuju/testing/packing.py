"""Pack a charm directory into a `.charm` file, for charms that need no build step."""

import importlib.metadata
import pathlib
import platform
import shutil
import subprocess
import tempfile
import zipfile
from typing import Any
lazy from collections.abc import Iterable, Mapping

import yaml

EXECUTABLE = 0o100755
PLAIN = 0o100644


OPS = (
    *("ops", "pyyaml", "websocket-client", "opentelemetry-api", "importlib-metadata", "zipp"),
    "typing-extensions",
)
"""The `ops` package and its dependencies. None of them needs compiled code."""


def vendored(names: Iterable[str] = OPS) -> dict[str, str]:
    """Return the Python files of installed distributions, keyed by their path under `venv/`."""
    found: dict[str, str] = {}
    for name in names:
        try:
            files = importlib.metadata.files(name) or []
        except importlib.metadata.PackageNotFoundError:
            continue  # This version of Python does not need the package.
        for file in files:
            if file.suffix == ".py" or file.name in ("METADATA", "entry_points.txt"):
                found[f"venv/{file}"] = file.read_text()
    return found


def libraries(wanted: pathlib.Path, target: pathlib.Path, python: str) -> dict[str, bytes]:
    """Install packages from the package index, and return their files by path under `venv/`.

    Args:
        wanted: a requirements file with hashes.
        target: an empty directory to install the packages in.
        python: the Python version of the machines.
    """
    fits = [
        "--python-version",
        python,
        "--python-platform",
        f"{platform.machine()}-manylinux_2_28",
    ]
    install = ["pip", "install", "--target", target, "--require-hashes", *fits, "-r", wanted]
    subprocess.run([*_uv_command(), *install], check=True, timeout=300)
    return {
        f"venv/{path.relative_to(target)}": path.read_bytes()
        for path in sorted(target.rglob("*"))
        if path.is_file() and "__pycache__" not in path.parts
    }


def locked_libraries(
    project: pathlib.Path, group: str, target: pathlib.Path, python: str
) -> dict[str, bytes]:
    """Return `libraries` for a dependency group, at the versions in a project's `uv.lock`."""
    with tempfile.TemporaryDirectory() as folder:
        wanted = pathlib.Path(folder) / "requirements.txt"
        export = ["export", "--frozen", "--project", project, "--only-group", group, "-o", wanted]
        subprocess.run([*_uv_command(), *export], check=True, timeout=60)
        return libraries(wanted, target, python)


def _uv_command() -> list[str]:
    return [shutil.which("uv") or str(pathlib.Path("build/tools/bin/uv").absolute()), "--quiet"]


def pack(
    source: pathlib.Path,
    target: pathlib.Path,
    *,
    name: str = "",
    files: Mapping[str, str | bytes] | None = None,
    without: Iterable[str] = (),
    metadata: Mapping[str, Any] | None = None,
) -> pathlib.Path:
    """Zip a charm directory, and return the path of the archive.

    Args:
        source: the charm directory. It must have the YAML files that charmcraft would write.
        target: the directory to put the archive in.
        name: a new name for the charm.
        files: files to add or replace, by path. `dispatch`, hooks and actions are made executable.
        without: the paths of files to leave out.
        metadata: top-level keys to change in metadata.yaml. A value of None removes the key.
    """
    contents = {
        str(path.relative_to(source)): path.read_bytes()
        for path in sorted(source.rglob("*"))
        if path.is_file() and "__pycache__" not in path.parts
    }
    for path, content in (files or {}).items():
        contents[path] = content.encode() if isinstance(content, str) else content
    described = yaml.safe_load(contents["metadata.yaml"])
    for key, value in {**(metadata or {}), **({"name": name} if name else {})}.items():
        described[key] = value
        if value is None:
            del described[key]
    contents["metadata.yaml"] = yaml.safe_dump(described, sort_keys=False).encode()
    archive = target / f"{described['name']}.charm"
    with zipfile.ZipFile(archive, "w", zipfile.ZIP_DEFLATED) as zipped:
        for path, content in contents.items():
            if path in without:
                continue
            entry = zipfile.ZipInfo(path, date_time=(2024, 1, 1, 0, 0, 0))
            runs = path == "dispatch" or path.startswith(("hooks/", "actions/"))
            entry.external_attr = (EXECUTABLE if runs else PLAIN) << 16
            entry.compress_type = zipfile.ZIP_DEFLATED
            zipped.writestr(entry, content)
    return archive
