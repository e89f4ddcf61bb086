"""Write a charm's software bill of materials (SBOM) in the CycloneDX format.

The SBOM lists what is shipped, which is less than what is pinned. The Go modules come from the
linker's record in each program, and the Python packages from the charm's virtual environment. It
has no time stamp, so the same contents give the same file.

charmcraft.yaml runs this script, so it imports only the standard library.
"""

from __future__ import annotations

import argparse
import hashlib
import importlib.metadata
import json
import pathlib
import re
import urllib.parse
from typing import Any

import releases

FILE = "sbom.cdx.json"
type Component = dict[str, Any]


def _describe_library(ecosystem: str, name: str, version: str) -> Component:
    purl = f"pkg:{ecosystem}/{name}@{urllib.parse.quote(version)}"
    return {"type": "library", "bom-ref": purl, "name": name, "version": version, "purl": purl}


def describe_python_package(info: pathlib.Path, charm: pathlib.Path) -> Component:
    """Return the component for a `.dist-info` folder inside `charm`."""
    metadata = importlib.metadata.Distribution.at(info).metadata
    name = re.sub(r"[-_.]+", "-", metadata["Name"]).lower()
    component = _describe_library("pypi", name, metadata["Version"])
    if "License-Expression" in metadata:
        component["licenses"] = [{"expression": metadata["License-Expression"]}]
    # A wheel may have SBOMs of its own, for the native code that it contains.
    if nested := sorted(info.glob("sboms/*")):
        paths = (urllib.parse.quote(str(path.relative_to(charm))) for path in nested)
        component["externalReferences"] = [{"type": "bom", "url": path} for path in paths]
    return component


def describe_program(program: pathlib.Path) -> tuple[Component, list[Component]]:
    """Return the components for a program that `releases.ensure` built, and for its modules."""
    info = json.loads(program.with_suffix(".json").read_text())
    modules = [_describe_library("golang", "stdlib", info["GoVersion"].removeprefix("go"))]
    for module in (info["Main"], *info["Deps"]):
        library = _describe_library("golang", module["Path"], module["Version"])
        modules.append(library | {"properties": [{"name": "go.sum", "value": module["Sum"]}]})
    version = info["Main"]["Version"].removeprefix("v")
    digest = hashlib.sha256(program.read_bytes()).hexdigest()
    component = {
        "type": "application",
        "bom-ref": f"{program.name}-{version}",
        "name": program.name,
        "version": version,
        "hashes": [{"alg": "SHA-256", "content": digest}],
    }
    return component, modules


def describe_charm(charm: pathlib.Path, builds: list[pathlib.Path]) -> dict[str, Any]:
    """Return the SBOM of an unpacked charm that carries the etcd releases built in `builds`."""
    # The search is recursive, because setuptools contains copies of other packages.
    installed = sorted((charm / "venv/lib").rglob("*.dist-info"))
    contents = {"charm": [describe_python_package(info, charm) for info in installed]}
    for build in builds:
        for name in releases.MODULES:
            program, modules = describe_program(build / name)
            contents["charm"].append(program)
            contents[program["bom-ref"]] = modules
    components = {each["bom-ref"]: each for parts in contents.values() for each in parts}
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {
            "component": {"type": "application", "bom-ref": "charm", "name": "etcd-charm"}
        },
        "components": [components[ref] for ref in sorted(components)],
        "dependencies": [
            {"ref": ref, "dependsOn": sorted({each["bom-ref"] for each in parts})}
            for ref, parts in contents.items()
        ],
    }


def main() -> None:
    """Write the SBOM into the charm's folder, after `releases.py copy` has run."""
    parser = argparse.ArgumentParser(description=f"Write {FILE} into an unpacked charm.")
    parser.add_argument("charm", type=pathlib.Path)
    parser.add_argument("architecture", choices=("amd64", "arm64"))
    options = parser.parse_args()
    builds = [
        releases.ensure(minor, options.architecture, releases.user_cache())
        for minor in releases.BUNDLED
        if any(options.charm.glob(f"releases/etcd-{minor}.*.tar.gz"))
    ]
    document = describe_charm(options.charm, builds)
    (options.charm / FILE).write_text(json.dumps(document, indent=1) + "\n")


if __name__ == "__main__":
    main()
