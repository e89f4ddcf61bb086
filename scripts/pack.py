"""Pack a charm with charmcraft, unless a charm with the same inputs is in the cache.

A packed virtual environment fits only the Python that built it. So charmcraft runs in a writable
copy of the image that minijuju's machines use. The result is put in the charm's own directory.
charmcraft finds the bundled etcd releases in this machine's cache. If another process is still
building one, as in the demo, charmcraft waits for it.

Juju 4.0 before 4.0.18 rejects a refresh to a charm that has new endpoints.
`--without-new-endpoints` writes a copy of a charm without those endpoints. With this option, the
input may also be a packed .charm file, in which case the script does not need root.
"""

import argparse
import fcntl
import hashlib
import os
import pathlib
import shutil
import subprocess
import sys
import time
import zipfile
from collections.abc import Callable, Iterator
from typing import Any

import base_image
import next_base_image
import releases
import yaml

from minijuju.machines import build_root, image, image_recipe, system

CHARMCRAFT = "charmcraft==4.6.0"
INPUTS = (
    "LICENSE",
    "actions.yaml",
    "charmcraft.yaml",
    "config.yaml",
    "dispatch",
    "icon.svg",
    "lib",
    "lxd-profile.yaml",
    "metadata.yaml",
    "pyproject.toml",
    "requirements/etcd",
    "scripts/go_toolchain.py",
    "scripts/releases.py",
    "scripts/sbom.py",
    "src",
    "uv.lock",
)
KEPT = 4
"""How many packed charms the cache holds."""
NEW_ENDPOINTS = ("etcd-client", "haproxy-route-tcp")
"""The endpoints that the first releases lack. The charm runs with or without them."""

ROOT = pathlib.Path(__file__).resolve().parent.parent
BUILD = ROOT / "build" / "pack"
TOOL = """\
set -e
[ -x /opt/charmcraft/bin/charmcraft ] || {
    rm -rf /opt/charmcraft/*
    /usr/bin/python3 -m venv --system-site-packages /opt/charmcraft
    /opt/charmcraft/bin/pip install --quiet --no-compile "$0"
}
ln -sf /opt/charmcraft/bin/craftctl /usr/local/bin/
# The image has no pip of its own, and charmcraft's python plugin runs the system's.
for python in /opt/charmcraft/lib/python3.*; do
    mkdir -p "/usr/local/lib/${python##*/}/dist-packages"
    ln -sfn "$python/site-packages/pip" "/usr/local/lib/${python##*/}/dist-packages/pip"
done
cd /root/project
exec /opt/charmcraft/bin/charmcraft --verbose pack --destructive-mode --platform "$1"
"""


def inputs(charm: pathlib.Path) -> Iterator[pathlib.Path]:
    """Yield the files that a charm is packed from, in a fixed order."""
    for name in INPUTS:
        path = charm / name
        if path.is_file():
            yield path
        elif path.is_dir():
            yield from sorted(
                file
                for file in path.rglob("*")
                if file.is_file() and "__pycache__" not in file.parts
            )


def platform(recipe: image_recipe.Recipe) -> str:
    """Return the platform to pack for. On Ubuntu, charmcraft accepts only the running release."""
    if next_base_image.is_imitation(recipe):
        return f"ubuntu@{next_base_image.RELEASE}"
    ours = recipe.distribution == "ubuntu"
    return f"ubuntu@{system.os_release()['VERSION_ID'] if ours else '24.04'}"


def digest(charm: pathlib.Path, recipe: image_recipe.Recipe) -> str:
    """Return a hash of everything that affects the packed charm, as 16 hexadecimal digits."""
    total = hashlib.sha256(f"{recipe.digest} {CHARMCRAFT}".encode())
    for path in (pathlib.Path(__file__), *inputs(charm)):
        mode = "x" if os.access(path, os.X_OK) else "-"
        name = path.relative_to(ROOT) if path.is_relative_to(ROOT) else path
        content = hashlib.sha256(path.read_bytes()).hexdigest()
        total.update(f"{name} {mode} {content}\n".encode())
    return total.hexdigest()[:16]


def pack(charm: pathlib.Path, *, demo: bool = False, dist: bool = False) -> pathlib.Path:
    """Pack the charm in a directory, or take it from the cache. Return the file's path.

    With `demo`, the charm carries only the etcd release that new clusters run. It cannot upgrade
    an older cluster, so it stays in the cache, where it is not mistaken for the full charm.

    With `dist`, the charm is packed with the Python of its Ubuntu base, even on Debian. It also
    stays in the cache, because Debian's usual machines cannot run it. The same holds if
    MINIJUJU_SUITE selects the image of `next_base_image`.

    Raises:
        system.Error: it could not be packed; the message names the log.
    """
    recipe = base_image.ensure() if dist else image_recipe.read(ROOT)
    name = _charm_name(charm)
    result = charm / f"{name}_{platform(recipe).replace('@', '-')}-{recipe.architecture}.charm"
    cached = BUILD / "charms" / f"{name}-{'demo-' if demo else ''}{digest(charm, recipe)}.charm"
    if not cached.exists():
        _build(charm, name, recipe, cached, demo=demo)
    os.utime(cached)
    if demo or dist or next_base_image.is_imitation(recipe):
        return cached
    if not (result.exists() and result.samefile(cached)):
        part = result.with_suffix(".part")
        part.unlink(missing_ok=True)
        _link(cached, part)
        part.replace(result)
    return result


def copy_without_new_endpoints(packed: pathlib.Path) -> pathlib.Path:
    """Copy `NAME_PLATFORM.charm` to `NAME-juju4_PLATFORM.charm`, without `NEW_ENDPOINTS`.

    Returns:
        The path of the copy.

    Raises:
        system.Error: the file is not a packed charm, or the copy cannot be written.
    """

    def remove_endpoints(metadata: dict[str, Any]) -> None:
        for role in ("provides", "requires"):
            for endpoint in NEW_ENDPOINTS:
                metadata.get(role, {}).pop(endpoint, None)

    name, separator, rest = packed.stem.partition("_")
    target = packed.with_name(f"{name}-juju4{separator}{rest}.charm")
    copy_charm(packed, target, remove_endpoints)
    return target


def copy_charm(
    packed: pathlib.Path, target: pathlib.Path, edit: Callable[[dict[str, Any]], None]
) -> None:
    """Copy a packed charm. `edit` changes the contents of the copy's metadata.yaml.

    Raises:
        system.Error: the file is not a packed charm, or the copy cannot be written.
    """
    part = target.with_suffix(".part")
    try:
        with zipfile.ZipFile(packed) as source:
            metadata = yaml.safe_load(source.read("metadata.yaml"))
            edit(metadata)
            changed = {"metadata.yaml": yaml.safe_dump(metadata, sort_keys=False)}
            with zipfile.ZipFile(part, "w") as copy:
                for entry in source.infolist():  # Reusing the entry keeps its permissions.
                    copy.writestr(entry, changed.get(entry.filename) or source.read(entry))
        part.replace(target)
    except (OSError, KeyError, zipfile.BadZipFile, yaml.YAMLError) as error:
        part.unlink(missing_ok=True)
        raise system.Error(f"Cannot copy the packed charm {packed}: {error}") from error


def _build(
    charm: pathlib.Path,
    name: str,
    recipe: image_recipe.Recipe,
    target: pathlib.Path,
    *,
    demo: bool,
) -> None:
    root = image.ensure(recipe, progress=_say)
    _say(f"Packing {name} with charmcraft, a minute the first time")
    begun = time.monotonic()
    project, built = BUILD / "projects" / name, releases.host_cache()
    usual = image_recipe.read(ROOT).digest
    tools = BUILD / f"tools-{usual}"  # charmcraft itself runs on the same Python in both images.
    # Delete the build folders of other images. A build for 26.04 must keep the default image's.
    for pattern in () if next_base_image.is_imitation(recipe) else ("root-*", "tools-*"):
        for old in BUILD.glob(pattern):
            if not old.name.endswith((usual, recipe.digest)):
                shutil.rmtree(old, ignore_errors=True)
    for folder in (target.parent, BUILD / "cache", tools, built):
        folder.mkdir(parents=True, exist_ok=True)
    _copy(charm, project)
    if demo:
        file, step = project / "charmcraft.yaml", "scripts/releases.py copy"
        file.write_text(file.read_text().replace(step, f"{step} --only-default"))
    log = BUILD / f"{name}.log"
    binds = {
        "/root/project": project,
        "/root/.cache": BUILD / "cache",
        f"/root/{releases.COPY_CACHE}": built,
        "/opt/charmcraft": tools,
    }
    command = ["bash", "-c", TOOL, CHARMCRAFT, f"{platform(recipe)}:{recipe.architecture}"]
    overlay = BUILD / f"root-{recipe.digest}"
    env = {"PIP_FIND_LINKS": "", "XDG_RUNTIME_DIR": "/run"}
    try:
        with log.open("wb") as file, build_root.writable(root, directory=overlay) as build:
            done = build.run(command, binds=binds, env=env, stdout=file, stderr=subprocess.STDOUT)
    except BaseException:
        shutil.rmtree(overlay, ignore_errors=True)  # apt may have been stopped halfway in it.
        raise
    made = sorted(project.glob("*.charm"))
    if done.returncode or not made:
        tail = "\n".join(log.read_text(errors="replace").splitlines()[-15:])
        raise system.Error(f"charmcraft could not pack {name} (log: {log}):\n{tail}")
    made[0].replace(target)
    old = sorted(target.parent.glob(f"{name}-*.charm"), key=lambda file: file.stat().st_mtime)
    for file in old[:-KEPT]:
        file.unlink()
    size = target.stat().st_size / 2**20
    _say(f"Packed {name}: {size:.1f} MiB in {time.monotonic() - begun:.0f} s")


def _copy(charm: pathlib.Path, project: pathlib.Path) -> None:
    # Remove the previous copy, or charmcraft would pack files that the charm no longer has.
    if project.exists():
        shutil.rmtree(project)
    for path in inputs(charm):
        copy = project / path.relative_to(charm)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(path, copy)
        copy.chmod(0o755 if os.access(path, os.X_OK) else 0o644)


def _link(source: pathlib.Path, target: pathlib.Path) -> None:
    try:
        target.hardlink_to(source)
    except OSError:
        shutil.copyfile(source, target)


def _charm_name(charm: pathlib.Path) -> str:
    for name in ("metadata.yaml", "charmcraft.yaml"):
        path = charm / name
        lines = path.read_text().splitlines() if path.is_file() else []
        for line in lines:
            if line.startswith("name:"):
                return line.removeprefix("name:").strip()
    raise system.Error(f"{charm} is not a charm: it has no metadata.yaml with a name.")


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def pack_locked(charm: pathlib.Path, *, demo: bool = False, dist: bool = False) -> pathlib.Path:
    """Run `pack`, after any other process that is packing has finished."""
    BUILD.mkdir(parents=True, exist_ok=True)
    with (BUILD / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        return pack(charm, demo=demo, dist=dist)


def main() -> int:
    """Pack the charms named on the command line, by default this repository's."""
    parser = argparse.ArgumentParser(description="Pack charms with charmcraft, cached.")
    parser.add_argument(
        "charm",
        nargs="*",
        type=pathlib.Path,
        default=[ROOT],
        help="a charm's directory, or a .charm file with --without-new-endpoints",
    )
    variants = parser.add_mutually_exclusive_group()
    variants.add_argument("--demo", action="store_true", help="bundle only the default etcd")
    variants.add_argument(
        "--without-new-endpoints",
        action="store_true",
        help=f"write a copy without {' and '.join(NEW_ENDPOINTS)}, for a refresh on Juju 4.0",
    )
    options = parser.parse_args()
    os.umask(0o022)  # Some of the charm's processes are not root, and must read its sources.
    try:
        for charm in options.charm:
            if options.without_new_endpoints:
                packed = pack_locked(charm.resolve()) if charm.is_dir() else charm
                print(copy_without_new_endpoints(packed))
            else:
                print(pack_locked(charm.resolve(), demo=options.demo))
    except system.Error as error:
        _say(f"ERROR {error}")
        return 1
    except KeyboardInterrupt:
        _say("ERROR Packing was interrupted.")
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
