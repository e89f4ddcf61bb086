"""Build etcd from the Go modules that are pinned in requirements/etcd/, one folder per minor.

    releases.py                  build every release, and link it as build/etcd-releases/VERSION
    releases.py bundled          build the charm's releases; link the default as build/etcd-bundled
    releases.py default          the same, but only the release that new clusters run
    releases.py copy DIR ARCH    put the charm's releases into DIR; charmcraft.yaml runs this
    releases.py pin VERSION      pin another release

The modules and the Go toolchain are checked against pinned checksums. A release is built once per
machine, in the cache that also holds minijuju's machine images. `copy`, `pin` and users other than
root use the user's cache directory instead. `copy` runs in charmcraft's build environment, which
has only Python's standard library.

etcd 3.4 has no published Go module. `3.4` links to the distribution's binaries instead, if the
distribution still ships that version.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import gzip
import hashlib
import json
import os
import pathlib
import re
import shutil
import sys
import tarfile
import tempfile
import time
from collections.abc import Sequence

import go_toolchain
from go_toolchain import BuildError, Toolchain

ROOT = pathlib.Path(__file__).resolve().parent.parent
PINS = ROOT / "requirements" / "etcd"
BUNDLED = ("3.5", "3.6", "3.7")
"""The minor versions in the charm."""
DEFAULT = "3.6"
"""The minor version that new clusters run, as in `cluster.model.versions`."""
GO = "1.27.5"
"""The release of Go that `pin` chooses. Its minor version also selects Go's TLS defaults."""
COPY_CACHE = ".cache/etcd-charm"
"""The user's cache of builds, relative to the home directory."""
MODULES = {
    "etcd": "go.etcd.io/etcd/server/v3",
    "etcdctl": "go.etcd.io/etcd/etcdctl/v3",
    "etcdutl": "go.etcd.io/etcd/etcdutl/v3",
}
_PIN_FILES = ("go.mod", "go.sum", "toolchain.sum")
GO_FLAGS = ("-mod=readonly", "-trimpath", "-buildvcs=false", "-gcflags=all=-dwarf=false")
HTTP2_TAG = "http2legacy"
"""Keeps the HTTP/2 server of `golang.org/x/net`, which etcd's own releases are tested with.

Without this build tag, Go 1.27 substitutes the server of `net/http`. That one allows etcd 3.5 and
3.6 only 250 streams on a connection, so their JSON gateway hangs once 250 watches are open.
"""
_PROGRESS_INTERVAL = 20  # seconds
_PACKED = "packed"  # the folder, within a build, of the files that go into the charm
_NOTICE = re.compile(r"licen[cs]e|copying|notice|patents", re.IGNORECASE)


def pinned_minors() -> list[str]:
    """Return every pinned minor version, including those that only the tests use."""
    return sorted(path.name for path in PINS.iterdir() if path.is_dir())


def pinned(minor: str) -> str:
    """Return the pinned release of a minor version, such as `3.6.18`."""
    words = (PINS / minor / "go.mod").read_text().split()
    return words[words.index(MODULES["etcd"]) + 1].removeprefix("v")


def source(minor: str) -> str:
    """Return the module path, version and checksum of a pinned server, as go.sum has them."""
    lines = (PINS / minor / "go.sum").read_text().splitlines()
    return next(line for line in lines if line.startswith(f"{MODULES['etcd']} v{pinned(minor)} "))


def toolchain(pins: pathlib.Path, cache: pathlib.Path) -> Toolchain:
    """Return the Go toolchain for a folder of pins."""
    return go_toolchain.ensure(pins / "toolchain.sum", cache / "go")


def pin(version: str, cache: pathlib.Path) -> None:
    """Pin a release, its modules and the toolchain `GO`. A failure changes no pin."""
    if not re.fullmatch(r"3\.\d+\.\d+", version):
        raise BuildError(f"{version!r} is not an etcd release such as 3.6.18.")
    _read_from_proxy(f"v{version}.mod", cache)  # Fail at once if there is no such release.
    with tempfile.TemporaryDirectory() as name:
        module = pathlib.Path(name)
        # A toolchain that is already pinned verifies the new one in Go's checksum database.
        current = toolchain(PINS / BUNDLED[0], cache)
        with (module / "toolchain.sum").open("w") as sums:
            for host in go_toolchain.ARCHITECTURES.values():
                wanted = f"{go_toolchain.MODULE}@v0.0.1-go{GO}.linux-{host}"
                found = json.loads(current.run(["mod", "download", "-json", wanted], module))
                print(found["Path"], found["Version"], found["Sum"], file=sums)
        # `go install` would reject etcd's modules, because they have `replace` directives. So
        # they are built as the dependencies of an otherwise empty module.
        (module / "go.mod").write_text(f"module releases\n\ngo {GO.rpartition('.')[0]}.0\n")
        programs = [f"{path}@v{version}" for path in MODULES.values()]
        toolchain(module, cache).run(["get", *programs], module)
        target = PINS / version.rpartition(".")[0]
        target.mkdir(exist_ok=True)
        for file in _PIN_FILES:
            shutil.copyfile(module / file, target / file)


def published() -> list[str]:
    """Return the versions of etcd's published releases."""
    words = _read_from_proxy("list", user_cache()).split()
    if not (found := [word[1:] for word in words if re.fullmatch(r"v\d+\.\d+\.\d+", word)]):
        raise BuildError("The module proxy lists no etcd release. Check GOPROXY.")
    return found


def _read_from_proxy(name: str, cache: pathlib.Path) -> str:
    """Return a file about etcd's module. Without a proxy, use the pinned toolchain's default."""
    pins = PINS / DEFAULT
    proxies = go_toolchain.find_proxies() or toolchain(pins, cache).run(["env", "GOPROXY"], pins)
    return go_toolchain.download(f"{MODULES['etcd']}/@v/{name}", proxies).decode()


def user_cache() -> pathlib.Path:
    """Return the cache of builds for the commands that do not need root."""
    return pathlib.Path.home() / COPY_CACHE


def host_cache() -> pathlib.Path:
    """Return this machine's cache of builds, which all checkouts share.

    Only root can write there, so any other user gets `user_cache`.
    """
    from minijuju.machines import image_recipe

    return user_cache() if os.geteuid() else image_recipe.cache() / "etcd"


def ensure(minor: str, architecture: str, cache: pathlib.Path) -> pathlib.Path:
    """Return the folder with the programs of a pinned release. Build them if they are missing."""
    pins = [(PINS / minor / name).read_text() for name in _PIN_FILES]
    inputs = json.dumps([pins, _build_flags(minor), go_toolchain.BUILD_SETTINGS], sort_keys=True)
    key = hashlib.sha256(inputs.encode()).hexdigest()[:8]
    folder = cache / f"{pinned(minor)}-{architecture}-{key}"
    go_toolchain.create_once(folder, lambda output: _build(minor, architecture, cache, output))
    return folder


def _build_flags(minor: str) -> list[str]:
    # A module does not record its commit, so `etcd --version` prints the module as its Git SHA.
    stamp = f"go.etcd.io/etcd/api/v3/version.GitSHA={source(minor)}"
    return [*GO_FLAGS, f"-tags={HTTP2_TAG}", f"-ldflags=-s -w -X '{stamp}'"]


def _build(minor: str, architecture: str, cache: pathlib.Path, output: pathlib.Path) -> None:
    """Write the programs, Go's record of what each contains, and the files for the charm."""
    version, started = pinned(minor), time.monotonic()
    print(f"Building etcd {version} (first run only; a few minutes)", flush=True)
    go = toolchain(PINS / minor, cache)
    print("  ... downloading modules", flush=True)
    (output / _PACKED).mkdir()
    notices = output / _PACKED / f"etcd-{version}-NOTICES.txt"
    notices.write_bytes(_collect_notices(go, minor, architecture))
    for program, module in MODULES.items():
        arguments = ["build", *_build_flags(minor), "-o", str(output / program), module]
        with concurrent.futures.ThreadPoolExecutor() as pool:
            build = pool.submit(go.run, arguments, PINS / minor, architecture)
            while not build.done():
                elapsed = time.monotonic() - started
                print(f"  ... compiling {program} ({elapsed:.0f} s)", flush=True)
                concurrent.futures.wait([build], _PROGRESS_INTERVAL)
            build.result()
        build_info = go.run(["version", "-m", "-json", program], output)
        (output / f"{program}.json").write_text(build_info)
    write_tarball(output, version, output / _PACKED)
    print(f"etcd {version} was built in {time.monotonic() - started:.0f} s", flush=True)


def write_tarball(programs: pathlib.Path, version: str, folder: pathlib.Path) -> None:
    """Write a release into `folder`. The same programs always give the same bytes.

    The file's name contains the charm's name for the release, so that a unit knows which releases
    it has without unpacking them.
    """
    digest = hashlib.sha256((programs / "etcd").read_bytes()).hexdigest()[:12]
    with (
        (folder / f"etcd-{version}-{digest}.tar.gz").open("wb") as file,
        gzip.GzipFile("", "wb", compresslevel=6, fileobj=file, mtime=0) as packed,
        tarfile.open(fileobj=packed, mode="w") as archive,
    ):
        for name in MODULES:
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = (programs / name).stat().st_size, 0o755
            with (programs / name).open("rb") as program:
                archive.addfile(entry, program)


def _collect_notices(go: Toolchain, minor: str, architecture: str) -> bytes:
    """Return the licences and notices of Go and of every module that the programs contain."""
    line = "{{with .Module}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}"
    listed = go.run(["list", "-deps", "-f", line, *MODULES.values()], PINS / minor, architecture)
    folders = dict(each.split(" ", 1) for each in listed.splitlines() if each)
    compiler = go.run(["env", "GOVERSION"], PINS / minor).strip()
    parts: list[bytes] = []
    for module, folder in (*sorted(folders.items()), (compiler, go.root)):
        found = sorted(pathlib.Path(folder).iterdir())
        found = [path for path in found if path.is_file() and _NOTICE.match(path.name)]
        if not found:
            raise BuildError(f"{module} has no licence file in {folder}.")
        parts += [f"==== {module}: {p.name} ====\n\n".encode() + p.read_bytes() for p in found]
    return b"\n".join(parts)


def link(name: str, folder: pathlib.Path) -> None:
    """Make `build/NAME` a symbolic link to a folder."""
    path = ROOT / "build" / name
    if path.resolve() != folder.resolve():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        path.symlink_to(folder)


def _link_builds(minors: Sequence[str]) -> None:
    architecture = go_toolchain.host_architecture()
    for minor in minors:
        folder = ensure(minor, architecture, host_cache())
        for path in (ROOT / "build/etcd-releases").glob(f"{minor}.*"):
            if path.name != pinned(minor):
                path.unlink()
        link(f"etcd-releases/{pinned(minor)}", folder)
        if minor == DEFAULT:
            link("etcd-bundled", folder)
    if (ROOT / "build/etcd-3.4/etcd").exists():
        link("etcd-releases/3.4", ROOT / "build/etcd-3.4")


def main() -> int:
    """Run the command on the command line. Return 1 if it fails."""
    parser = argparse.ArgumentParser(description="Build etcd from pinned Go modules.")
    commands = parser.add_subparsers(dest="command")
    commands.add_parser("bundled", help="build only the releases that the charm carries")
    commands.add_parser("default", help="build only the release that new clusters run")
    commands.add_parser("pin", help="pin another release").add_argument("version")
    copy = commands.add_parser("copy", help="put the charm's releases into a folder")
    copy.add_argument("folder", type=pathlib.Path)
    copy.add_argument("architecture", choices=("amd64", "arm64"))
    copy.add_argument("--only-default", action="store_true", help="for the demo's charm")
    options = parser.parse_args()
    os.umask(0o022)  # The tests run the programs as other users.
    try:
        if options.command == "pin":
            pin(options.version, user_cache())
        elif options.command == "copy":
            for minor in (DEFAULT,) if options.only_default else BUNDLED:
                built = ensure(minor, options.architecture, user_cache())
                shutil.copytree(built / _PACKED, options.folder, dirs_exist_ok=True)
        else:
            minors = {"bundled": BUNDLED, "default": (DEFAULT,), None: pinned_minors()}
            _link_builds(minors[options.command])
    except BuildError as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("ERROR The build of etcd was interrupted.", file=sys.stderr)
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
