"""`make dist`, and the steps of it that need neither Ubuntu nor a tag."""

from __future__ import annotations

import pathlib
import subprocess
import zipfile

import dist
import pack
import pytest
import releases
import yaml

from minijuju.machines import image_recipe, system

NAME = "etcd-dist-check"


def check_files(folder: pathlib.Path, tag: str) -> None:
    """Assert that the folder has the whole charm under its new name, and empty resources."""
    (file,) = folder.glob(f"{NAME}_*.charm")
    with zipfile.ZipFile(file) as charm, zipfile.ZipFile(pack.pack_locked(dist.ROOT)) as packed:
        assert charm.testzip() is None
        assert sorted(charm.namelist()) == sorted({*packed.namelist(), "version"})
        assert charm.getinfo("dispatch").external_attr >> 16 & 0o100
        assert charm.read("version").decode() == f"{tag}\n"
        metadata = yaml.safe_load(charm.read("metadata.yaml"))
    assert metadata["name"] == NAME
    for resource in metadata["resources"].values():
        assert (folder / resource["filename"]).read_bytes() == b""


def test_bundled_releases_are_supported():
    bundled = [releases.pinned(minor) for minor in releases.BUNDLED]
    published = releases.published()
    assert set(bundled) <= set(published)
    dist.check_support(bundled, published)


def test_packed_charm_is_renamed(tmp_path: pathlib.Path):
    dist.write_files(pack.pack_locked(dist.ROOT), NAME, "1.2.3", tmp_path)
    check_files(tmp_path, "1.2.3")


def test_make_dist_writes_the_files():
    if image_recipe.read(dist.ROOT).distribution != "ubuntu":
        pytest.skip("make dist itself needs Ubuntu and a tag")
    try:
        tag = dist.read_tag(dist.ROOT)
    except system.Error:
        pytest.skip("make dist itself needs a clean checkout of a tag")
    try:
        subprocess.run(["make", "dist", f"NAME={NAME}"], cwd=dist.ROOT, check=True, timeout=800)
        check_files(dist.ROOT / "dist", tag)
    finally:
        for file in dist.ROOT.glob(f"dist/{NAME}_*.charm"):
            file.unlink()
