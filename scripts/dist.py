"""Write the files that Charmhub takes to dist/, from a clean checkout of a tag.

The files are the charm for this machine's Ubuntu release and architecture, under the given name,
and an empty file for each resource. An empty `etcd` resource makes the charm run its own etcd.
On Debian, the charm is for Ubuntu 24.04; see base_image.py.
"""

import argparse
import os
import pathlib
import re
import subprocess
import sys
import zipfile
from typing import TYPE_CHECKING

import audit
import base_image
import pack
import releases
import yaml

from minijuju.machines import system

if TYPE_CHECKING:
    from collections.abc import Iterable

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

from cluster.model import versions  # noqa: E402


def check_name(name: str) -> None:
    """Raise `system.Error` unless the charm can be published under this name."""
    if name == "etcd" or not re.fullmatch(r"[a-z][a-z0-9]*(-[a-z0-9]*[a-z][a-z0-9]*)*", name):
        raise system.Error(
            "Give the charm's name on Charmhub, as in `make dist NAME=etcd-cluster`. The name "
            "etcd belongs to the classic charm."
        )


def read_tag(checkout: pathlib.Path) -> str:
    """Return the tag that is checked out.

    Raises:
        system.Error: the commit has no tag, or the files differ from the commit.
    """

    def git(*arguments: str) -> str:
        command = ["git", "-c", f"safe.directory={checkout}", "-C", str(checkout), *arguments]
        return subprocess.run(command, check=False, capture_output=True, text=True).stdout.strip()

    if changed := git("status", "--porcelain"):
        raise system.Error(f"These files differ from the commit:\n{changed}")
    if not (tag := git("describe", "--tags", "--exact-match")):
        raise system.Error("This commit has no tag. Run `git tag VERSION` or check out a tag.")
    return tag


def check_support(
    bundled: list[str], published: Iterable[str], *, allow_outdated: bool = False
) -> None:
    """Raise `system.Error` if the default release is unsupported, or any release lacks fixes.

    etcd supports its two newest minor versions. Bundled releases before the default may be
    unsupported, because upgrades only pass through them.

    Args:
        bundled: the versions in the charm.
        published: all versions that etcd has released.
        allow_outdated: only warn about a later patch. The other checks still apply.
    """
    (default,) = (each for each in bundled if versions.minor_of(each) == versions.DEFAULT_MINOR)
    known = sorted(published, key=lambda each: versions.parse(each) or ())
    newer = {versions.minor_of(each) for each in known if versions.is_later(each, default)}
    if len(newer - {versions.minor_of(default)}) > 1:
        raise system.Error(f"etcd {default} is out of support: {known[-1]} has been released.")
    if warning := versions.outdated_warning(default):
        raise system.Error(f"{warning}.")
    if outdated := " ".join(audit.find_later_patches(bundled, known)):
        if not allow_outdated:
            raise system.Error(f"{outdated} To publish anyway, add ALLOW_OUTDATED=yes.")
        print(f"WARNING {outdated}", file=sys.stderr)


def read_platform(packed: pathlib.Path) -> tuple[str, str]:
    """Return the Ubuntu release and the architecture that a packed charm declares to Juju."""
    with zipfile.ZipFile(packed) as charm:
        (base,) = yaml.safe_load(charm.read("manifest.yaml"))["bases"]
    return base["channel"], base["architectures"][0]


def check_base(packed: pathlib.Path) -> None:
    """Raise `system.Error` unless a charm's Python packages fit the platform that it declares."""
    release, architecture = read_platform(packed)
    base = base_image.BASES[release]
    machine = {"amd64": "x86_64", "arm64": "aarch64"}[architecture]
    platforms = {"any", f"manylinux2014_{machine}"}
    platforms |= {f"manylinux_2_{minor}_{machine}" for minor in range(base.glibc[1] + 1)}
    with zipfile.ZipFile(packed) as charm:
        for name in (each for each in charm.namelist() if each.endswith(".dist-info/WHEEL")):
            built_for = re.findall(r"^Tag: \S+-(\w+)", charm.read(name).decode(), re.MULTILINE)
            right_python = name.startswith(f"venv/lib/python{base.python}/")
            if not right_python or platforms.isdisjoint(built_for):
                raise system.Error(
                    f"{os.path.dirname(name)} ({', '.join(built_for)}) does not fit Ubuntu "
                    f"{release} on {architecture}. Nothing was written. Run this on that system."
                )


def write_files(packed: pathlib.Path, name: str, tag: str, folder: pathlib.Path) -> pathlib.Path:
    """Write the charm under another name, and its resources, into `folder`. Return the charm."""
    folder.mkdir(exist_ok=True)
    release, architecture = read_platform(packed)
    target = folder / f"{name}_ubuntu-{release}-{architecture}.charm"
    pack.copy_charm(packed, target, lambda metadata: metadata.update(name=name))
    with zipfile.ZipFile(target, "a") as charm:
        entry = zipfile.ZipInfo("version")  # `juju status` shows it as the charm's version.
        entry.external_attr = 0o100644 << 16
        charm.writestr(entry, f"{tag}\n")
        resources = yaml.safe_load(charm.read("metadata.yaml"))["resources"]
    for resource in resources.values():
        (folder / resource["filename"]).write_bytes(b"")
    return target


def main() -> int:
    """Check the checkout and the bundled releases, and write the files. Return 1 on failure."""
    parser = argparse.ArgumentParser(description="Write the files for Charmhub to dist/.")
    parser.add_argument("name", help="the charm's name on Charmhub")
    parser.add_argument(
        "--allow-outdated", action="store_true", help="accept an etcd that has a later patch"
    )
    options = parser.parse_args()
    name = options.name
    os.umask(0o022)
    try:
        check_name(name)
        tag = read_tag(ROOT)
        bundled = [releases.pinned(minor) for minor in releases.BUNDLED]
        check_support(bundled, releases.published(), allow_outdated=options.allow_outdated)
        packed = pack.pack_locked(ROOT, dist=True)
        check_base(packed)
        print(write_files(packed, name, tag, ROOT / "dist"))
    except (system.Error, releases.BuildError) as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
