"""The files from `make dist`, and the tutorial with that charm."""

import pathlib
import shutil
import zipfile

import base_image
import dist
import releases
import yaml
from cluster_under_test import Cluster
from reader import Shell, follow

from integration.publishing.dist_files import FOLDER, NAME, TAG
from minijuju.machines import build_root, image

IMPORTS = (
    "import charm, keeper.service, commands.etcd_admin, ssl, _cffi_backend, cryptography.x509, "
    "google_crc32c.cext, google._upb._message, grpc, markupsafe._speedups, msgspec, yaml._yaml"
)


def test_bundled_releases_are_supported():
    bundled = [releases.pinned(minor) for minor in releases.BUNDLED]
    published = releases.published()
    assert set(bundled) <= set(published)
    dist.check_support(bundled, published)


def test_make_dist_writes_the_files(charm: pathlib.Path):
    python = base_image.BASES[dist.read_platform(charm)[0]].python
    bytecode = f"src/__pycache__/charm.cpython-{python.replace('.', '')}.pyc"
    with zipfile.ZipFile(charm) as archive:
        assert archive.testzip() is None
        assert {"LICENSE", "icon.svg", "sbom.cdx.json", bytecode} <= set(archive.namelist())
        assert archive.getinfo("dispatch").external_attr >> 16 & 0o100
        assert archive.read("version").decode() == f"{TAG}\n"
        metadata = yaml.safe_load(archive.read("metadata.yaml"))
    assert metadata["name"] == NAME
    for resource in metadata["resources"].values():
        assert (FOLDER / resource["filename"]).read_bytes() == b""


def test_charm_imports_with_the_python_of_its_base(charm, recipe, tmp_path):
    shutil.unpack_archive(charm, tmp_path, "zip")
    script = 'ln -s "$(which python3)" venv/bin/python && PYTHONPATH=lib:src venv/bin/python "$@"'
    command = ["sh", "-c", script, "sh", "-c", IMPORTS]
    with build_root.writable(image.ensure(recipe)) as root:
        assert root.run(command, binds={"/charm": tmp_path}, cwd="/charm").returncode == 0


def test_charm_runs_the_tutorial(charm, recipe, juju, on_minijuju, tmp_path, monkeypatch):
    if on_minijuju:
        monkeypatch.setenv("MINIJUJU_SUITE", recipe.suite)
        juju.cli("up", include_model=False)  # This selects the image for new machines.
    cluster = Cluster(juju)
    follow("tutorial.md", Shell(juju, tmp_path, charm), cluster)
    assert cluster.failed_hooks() == []
