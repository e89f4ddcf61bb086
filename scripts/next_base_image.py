"""Provide a machine image that imitates Ubuntu 26.04 on a Debian host.

The image is a copy of the usual one, which already has 26.04's versions of rclone and etcd. Python
3.14, uutils and sudo-rs come from Debian's next release, and /tmp becomes a tmpfs.

The script prints the value of MINIJUJU_SUITE that selects this image for machines and for packing.
"""

import dataclasses
import json
import pathlib
import sys

import go_toolchain

from minijuju.machines import build_root, image, image_recipe, package_sources, system

ROOT = pathlib.Path(__file__).resolve().parent.parent
RELEASE = "26.04"
_SUITE = f"{image_recipe.DEBIAN_SUITE}+ubuntu{RELEASE}-2"
"""Raise the last number when the image's content changes, so that a cached image is not used."""
_DONOR = "forky"
_CONVERT = """\
apt-get update -q
apt-get install -yq python3 python3-apt python3-venv rust-coreutils sudo-rs
apt-get purge -yq '^(lib)?python3[.]13'
python3 --version | grep ' 3[.]14[.]'
for program in $(dpkg --listfiles rust-coreutils sudo-rs | grep /cargo/bin/); do
    name=${program##*/}
    case $name in cp | mv | rm) continue ;; esac # Ubuntu keeps GNU's.
    if [ -f "$program" ] && [ -e "/usr/bin/$name" ]; then ln -sf "$program" "/usr/bin/$name"; fi
done
rm /etc/systemd/system/tmp.mount # This link masks the tmpfs.
"""
_NAMES = {"24.04": RELEASE, "Noble Numbat": "Resolute Raccoon", "noble": "resolute"}


def is_imitation(recipe: image_recipe.Recipe) -> bool:
    """Return whether a recipe selects this image."""
    return recipe.suite == _SUITE


def ensure() -> image_recipe.Recipe:
    """Create the image if it is missing, and return its recipe.

    Raises:
        system.Unsupported: the host does not run Debian.
        system.Error: a step failed.
    """
    usual = image_recipe.read(ROOT)
    if usual.distribution != "debian":
        raise system.Unsupported(f"This needs Debian. On Ubuntu {RELEASE}, run `make core`.")
    recipe = dataclasses.replace(usual, suite=_SUITE)
    go_toolchain.create_once(image_recipe.path(recipe).parent, lambda new: _build(usual, new))
    return recipe


def _build(usual: image_recipe.Recipe, target: pathlib.Path) -> None:
    print(f"Making a machine image like Ubuntu {RELEASE} (first run only)", file=sys.stderr)
    source, root = image.ensure(usual), target / "root"
    system.run("cp", "--archive", "--reflink=auto", f"{source.parent}/.", str(target), timeout=900)
    donor = dataclasses.replace(usual, suite=_DONOR)
    # Packing installs python3-dev from the suite that this file names.
    (target / "recipe.json").write_text(json.dumps(dataclasses.asdict(donor)))
    package_sources.connect(root, donor)
    _run(root, _CONVERT)
    package_sources.disconnect(root)
    for name in ("os-release", "lsb-release", "resolv.conf", "apt/sources.list"):
        text = (source / "etc" / name).read_text()
        for old, new in _NAMES.items():
            text = text.replace(old, new)
        (root / "etc" / name).unlink(missing_ok=True)
        system.write(root, f"etc/{name}", text)
    _run(root, "apt-get update -q; touch /etc/.updated /var/.updated")


def _run(root: pathlib.Path, script: str) -> None:
    env = {"DEBIAN_FRONTEND": "noninteractive"}
    system.run(*build_root.chroot(root), "sh", "-ec", f"umask 22; {script}", timeout=1800, env=env)


if __name__ == "__main__":
    try:
        print(ensure().suite)
    except system.Error as failure:
        sys.exit(f"ERROR {failure}")
