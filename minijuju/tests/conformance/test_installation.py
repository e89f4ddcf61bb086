"""minijuju works when it is installed outside this checkout and there is no project file."""

import importlib.metadata
import os
import pathlib
import shutil
import subprocess
import sys
import venv

import pytest

pytestmark = pytest.mark.minijuju
ROOT = pathlib.Path(__file__).parents[2]
PINNED = ("jubilant", "pytest", "pytest-jubilant", "pyyaml")
"""These are pinned to the versions in this checkout, so a new release cannot fail the test."""
CONFTEST = """\
from minijuju.testing.fixtures import *  # noqa: F403
from minijuju.testing.fixtures import _agent_version, _skip_elsewhere  # noqa: F401
"""
SUITE = """\
import pathlib

import jubilant


def test_charm_deploys(juju, pack_charm):
    juju.deploy(pack_charm(pathlib.Path("charm")), "mine")
    juju.wait(jubilant.all_agents_idle, timeout=240)
    juju.ssh("mine/0", "sudo apt-get install --yes zstd")
    assert "Zstandard" in juju.ssh("mine/0", "zstd --version")
"""


def wheel_requirement(folder: pathlib.Path) -> str:
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel"]
    subprocess.run([*build, "--directory", folder], cwd=ROOT, check=True, timeout=120)
    (built,) = folder.glob("minijuju-*.whl")
    return f"{built}[testing]"


def git_requirement(folder: pathlib.Path) -> str:
    """Commit the working tree to a new repository, so that uncommitted changes are tested too."""
    repository = folder / "repository"
    shutil.copytree(ROOT, repository / "minijuju", ignore=shutil.ignore_patterns("__pycache__"))
    git = ["git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for words in (["init"], ["add", "."], ["commit", "--message=minijuju"]):
        subprocess.run([*git, *words], check=True, capture_output=True, timeout=60)
    # Older releases of pip reject a URL without a host.
    return f"minijuju[testing] @ git+file://localhost{repository}#subdirectory=minijuju"


@pytest.fixture(params=[wheel_requirement, git_requirement], ids=["wheel", "git"])
def python(request, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """The Python of a new virtualenv that holds only minijuju and its dependencies."""
    folder = tmp_path_factory.mktemp("installed")
    venv.create(folder / "venv", with_pip=True)
    found = folder / "venv" / "bin" / "python"
    pinned = [f"{name}=={importlib.metadata.version(name)}" for name in PINNED]
    install = [found, "-m", "pip", "install", "--quiet", request.param(folder), *pinned]
    subprocess.run(install, check=True, timeout=600)
    return found


def test_charm_deploys_without_project_file(python: pathlib.Path, tmp_path: pathlib.Path):
    for folder in (*python.parents, *tmp_path.parents):
        assert not (folder / "pyproject.toml").exists()
    shutil.copytree(ROOT / "charms" / "probe", tmp_path / "charm")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_mine.py").write_text(SUITE)
    path = f"{python.parent}{os.pathsep}/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin"
    env = {"PATH": path, "HOME": str(tmp_path), "MINIJUJU_HOME": str(tmp_path / "home")}
    env |= {k: v for k, v in os.environ.items() if k == "MINIJUJU_CACHE"}
    try:
        suite = [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_mine.py"]
        ran = subprocess.run(
            suite, cwd=tmp_path, env=env, capture_output=True, text=True, check=False, timeout=900
        )
        assert not ran.returncode, ran.stdout + ran.stderr
        assert "1 passed" in ran.stdout
    finally:
        down = [python.parent / "minijuju", "down"]
        subprocess.run(down, cwd=tmp_path, env=env, check=True, timeout=300)
