"""Build etcd's own end-to-end tests, from the modules that requirements/etcd-tests/ pins.

    etcd_tests.py        build the tests of the charm's releases, as build/etcd-tests/VERSION
    etcd_tests.py pin    pin the tests of the releases that requirements/etcd/ pins

The pins of the tests are those of the release, plus `MODULE` and what it needs. They are separate
files so that the tests cannot change the shipped programs. The toolchain, the flags and the cache
are those of the release, so Go compiles only the packages that the programs do not contain.

`tests/upstream` runs the tests.
"""

import argparse
import hashlib
import json
import os
import pathlib
import shutil
import sys
import tempfile

import go_toolchain
import releases
from go_toolchain import BuildError

MODULE = "go.etcd.io/etcd/tests/v3"
PINS = releases.ROOT / "requirements" / "etcd-tests"
BUILDS = releases.ROOT / "build" / "etcd-tests"
"""Has a folder for each release, with the programs `PACKAGE.test` and the folder `fixtures`."""
_PIN_FILES = ("go.mod", "go.sum")
_TAGS = f"-tags={releases.HTTP2_TAG},e2e"
"""With `e2e`, the package `common` starts real programs instead of an embedded server."""
_FLAGS = (*releases.GO_FLAGS, _TAGS, "-vet=off", "-ldflags=-s -w")


def list_packages(minor: str) -> tuple[str, ...]:
    """Return the packages of `MODULE` that test the programs of a minor version."""
    return ("e2e",) if minor == "3.5" else ("e2e", "common")


def _import_paths(minor: str) -> list[str]:
    return [f"{MODULE}/{package}" for package in list_packages(minor)]


def pin(minor: str, cache: pathlib.Path) -> None:
    """Pin the tests of a pinned release. A failure changes no pin."""
    go = releases.toolchain(releases.PINS / minor, cache)
    with tempfile.TemporaryDirectory() as name:
        module = pathlib.Path(name)
        for file in _PIN_FILES:
            shutil.copyfile(releases.PINS / minor / file, module / file)
        go.run(["get", f"{MODULE}@v{releases.pinned(minor)}"], module)
        # This adds the checksums of the modules that only the test files import.
        go.run(["list", "-mod=mod", _TAGS, "-test", "-deps", *_import_paths(minor)], module)
        (PINS / minor).mkdir(parents=True, exist_ok=True)
        for file in _PIN_FILES:
            shutil.copyfile(module / file, PINS / minor / file)


def ensure(minor: str, cache: pathlib.Path) -> pathlib.Path:
    """Return the folder with the tests of a pinned release. Build them if they are missing."""
    files = [PINS / minor / name for name in _PIN_FILES]
    files.append(releases.PINS / minor / "toolchain.sum")
    inputs = [*(file.read_text() for file in files), _FLAGS, go_toolchain.BUILD_SETTINGS]
    key = hashlib.sha256(json.dumps(inputs, sort_keys=True).encode()).hexdigest()[:8]
    folder = cache / f"tests-{releases.pinned(minor)}-{go_toolchain.host_architecture()}-{key}"
    go_toolchain.create_once(folder, lambda output: _build(minor, cache, output))
    return folder


def _build(minor: str, cache: pathlib.Path, output: pathlib.Path) -> None:
    print(f"Building the tests of etcd {releases.pinned(minor)} (first run only)", flush=True)
    go = releases.toolchain(releases.PINS / minor, cache)
    go.run(["test", "-c", *_FLAGS, "-o", f"{output}/", *_import_paths(minor)], PINS / minor)
    source = go.run(["list", "-m", "-f", "{{.Dir}}", MODULE], PINS / minor).strip()
    shutil.copytree(f"{source}/fixtures", output / "fixtures")


def main() -> int:
    """Run the command on the command line. Return 1 if it fails."""
    parser = argparse.ArgumentParser(description="Build etcd's own end-to-end tests.")
    parser.add_subparsers(dest="command").add_parser("pin", help="follow requirements/etcd/")
    options = parser.parse_args()
    os.umask(0o022)
    try:
        if options.command == "pin":
            for minor in releases.pinned_minors():
                pin(minor, releases.user_cache())
        else:
            for minor in releases.BUNDLED:
                folder = ensure(minor, releases.host_cache())
                releases.link(f"{BUILDS.name}/{releases.pinned(minor)}", folder)
    except BuildError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
