"""`make dist`: the checks on the tag and on the bundled releases, and the files for Charmhub."""

from __future__ import annotations

import pathlib
import subprocess
import zipfile

import dist
import pytest
import releases
import yaml

from cluster.model import versions
from minijuju.machines import system

PUBLISHED = ["3.5.9", "3.5.37", "3.6.9", "3.6.18", "3.7.5"]


def test_pinned_default_has_no_known_fault():
    assert versions.minor_of(releases.DEFAULT) == versions.DEFAULT_MINOR
    assert not any(versions.outdated_warning(releases.pinned(m)) for m in releases.BUNDLED)


@pytest.mark.parametrize(
    ("bundled", "later", "problem"),
    [
        (["3.5.37", "3.6.18"], ["3.8.0"], "out of support"),
        (["3.5.37", "3.6.18", "3.7.5"], ["3.8.0"], "3.6.18 is out of support"),
        (["3.5.37", "3.6.18"], ["3.6.19"], "VERSION=3.6.19"),
        (["3.5.9", "3.6.18"], [], "VERSION=3.5.37"),
        (["3.6.9"], [], "lacks fixes"),
    ],
)
def test_unsupported_or_outdated_release_fails(bundled, later, problem):
    dist.check_support(["3.5.37", "3.6.18"], PUBLISHED)
    with pytest.raises(system.Error, match=problem):
        dist.check_support(bundled, [*later, *PUBLISHED])


@pytest.mark.parametrize("minor", releases.pinned_minors())
def test_pinned_release_reaches_the_safe_floor(minor: str):
    assert versions.parse(releases.pinned(minor)) >= versions.MINORS[versions.minor_of(minor)].safe


def test_override_accepts_only_a_later_patch(capsys):
    dist.check_support(["3.6.18"], ["3.6.100", "3.6.19"], allow_outdated=True)
    assert "VERSION=3.6.100" in capsys.readouterr().err
    for bundled, later in (("3.6.16", []), ("3.6.18", ["3.8.0"])):
        with pytest.raises(system.Error):
            dist.check_support([bundled], [*later, *PUBLISHED], allow_outdated=True)


@pytest.mark.parametrize("name", ["", "etcd", "../etcd", "Etcd", "etcd-1"])
def test_unusable_name_is_rejected(name: str):
    dist.check_name("etcd-v3")
    with pytest.raises(system.Error):
        dist.check_name(name)


def test_only_a_clean_tag_is_accepted(tmp_path: pathlib.Path):
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in ("init --quiet", "commit --quiet --allow-empty --message=first"):
        subprocess.run([*git, *command.split()], check=True)
    with pytest.raises(system.Error, match="no tag"):
        dist.read_tag(tmp_path)
    subprocess.run([*git, "tag", "v1.0"], check=True)
    assert dist.read_tag(tmp_path) == "v1.0"
    (tmp_path / "stray.py").touch()
    with pytest.raises(system.Error, match="stray"):
        dist.read_tag(tmp_path)


def write_charm(folder: pathlib.Path, python: str = "3.12", platform: str = "any") -> pathlib.Path:
    """Write a charm for Ubuntu 24.04 on arm64, with one Python package."""
    with zipfile.ZipFile(packed := folder / "packed.charm", "w") as archive:
        archive.write(dist.ROOT / "metadata.yaml", "metadata.yaml")
        archive.writestr("manifest.yaml", "bases: [{channel: '24.04', architectures: [arm64]}]")
        wheel = f"venv/lib/python{python}/site-packages/a-1.dist-info/WHEEL"
        archive.writestr(wheel, f"Tag: py3-none-{platform}\n")
    return packed


@pytest.mark.parametrize(
    ("python", "platform"),
    [
        ("3.13", "any"),
        ("3.12", "manylinux_2_41_aarch64"),
        ("3.12", "manylinux_2_28_x86_64"),
        ("3.12", "linux_aarch64"),
    ],
)
def test_package_for_another_base_is_rejected(tmp_path: pathlib.Path, python, platform):
    dist.check_base(write_charm(tmp_path, "3.12", "manylinux_2_39_aarch64"))
    with pytest.raises(system.Error):
        dist.check_base(write_charm(tmp_path, python, platform))


def test_files_have_the_name_and_the_tag(tmp_path: pathlib.Path):
    packed, folder = write_charm(tmp_path), tmp_path / "dist"
    written = dist.write_files(packed, "etcd-cluster", "v1.0", folder)
    assert written.name == "etcd-cluster_ubuntu-24.04-arm64.charm"
    with zipfile.ZipFile(written) as charm:
        assert yaml.safe_load(charm.read("metadata.yaml"))["name"] == "etcd-cluster"
        assert charm.read("version") == b"v1.0\n"
    resources = {path.name: path.read_bytes() for path in folder.iterdir() if path != written}
    assert resources == {"etcd.tar.gz": b"", "snapshot.db": b""}


def test_malformed_version_pins_nothing(tmp_path: pathlib.Path):
    with pytest.raises(releases.BuildError):
        releases.pin("../3.6", tmp_path)
