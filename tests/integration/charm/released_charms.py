"""Charms packed from released commits, and the checks to run after a refresh from one of them."""

import hashlib
import io
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile
import zipfile
from typing import TYPE_CHECKING

import go_toolchain
import pytest
import release
import releases
import sbom
from cluster_under_test import eventually

if TYPE_CHECKING:
    from cluster_under_test import Cluster
    from load import Load

ROOT = pathlib.Path(__file__).parents[3]
CACHE = ROOT / "build" / "released-charms"
RELEASED = (
    "1175b61", "efea249", "d4dee071", "d2d8de25", "6c38938e", "6d034506", "68350faf", "f747e0ea",
    "1ae645d2",
)  # fmt: skip
"""The released commits, oldest first. `juju refresh` from each must need no manual step."""
_FROM_COMMIT = ("src", "lib", "actions.yaml", "config.yaml", "metadata.yaml")
_UNIT_IS_CURRENT = (
    "grep -q launch.py /etc/systemd/system/etcd-keeper.service"
    " && systemctl is-active --quiet etcd-keeper"
    " && find /run/etcd/listening -user etcd | grep -q . && echo current || true"
)


def pack(commit: str, current: pathlib.Path, *, own_build: bool = False) -> pathlib.Path:
    """Return a charm with the sources and metadata of `commit`, cached under build/.

    The Python packages and `dispatch` are taken from the current charm, which saves a run of
    charmcraft. Skip the calling test if this clone does not have the commit. If the commit bundles
    etcd, its releases are built once per machine, which is too slow for `make test`.

    Args:
        commit: a commit of this repository, usually one of `RELEASED`.
        current: the packed charm of the working tree.
        own_build: build etcd as the commit did, even if it has the current version. The binary may
            then differ from the current one, so that a refresh restarts the members.
    """
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]
    found = subprocess.run([*git, "cat-file", "-e", commit], check=False, capture_output=True)
    if found.returncode:
        pytest.skip(f"the history of this clone does not include {commit}")
    with zipfile.ZipFile(current) as base:
        left_out = (*_FROM_COMMIT, "releases", sbom.FILE)
        shared = [e for e in base.infolist() if e.filename.split("/")[0] not in left_out]
        name = f"etcd-{commit}{'+own' if own_build else ''}"
        shares_etcd = not own_build and _pins_current_etcd(git, commit)
        if shares_etcd:
            # An earlier charm starts new clusters on the latest etcd that it finds.
            minors = (each for each in releases.BUNDLED if each <= releases.DEFAULT)
            names = tuple(f"releases/etcd-{minor}." for minor in minors)
            shared += [e for e in base.infolist() if e.filename.startswith(names)]
        # manifest.yaml holds the time of packing, so it would defeat the cache.
        contents = sorted((e.filename, e.CRC) for e in shared if e.filename != "manifest.yaml")
        digest = hashlib.sha256(repr(contents).encode()).hexdigest()[:12]
        target = CACHE / f"{name}-{digest}.charm"
        if target.exists():
            return target
        command = [*git, "archive", commit, *_FROM_COMMIT]
        sources = subprocess.run(command, check=True, capture_output=True).stdout
        CACHE.mkdir(parents=True, exist_ok=True)
        partial = target.with_suffix(f".{os.getpid()}.part")
        with zipfile.ZipFile(partial, "w", zipfile.ZIP_DEFLATED) as charm:
            for entry in shared:
                charm.writestr(entry, base.read(entry), compresslevel=1)
            _add_sources(charm, sources)
            if not shares_etcd:
                _add_etcd(charm, git, commit)
    partial.replace(target)
    for outdated in set(CACHE.glob(f"{name}-*.charm")) - {target}:
        outdated.unlink(missing_ok=True)
    return target


def _pins_current_etcd(git: list[str], commit: str) -> bool:
    command = [*git, "show", f"{commit}:requirements/etcd/3.6/go.mod"]
    pins = subprocess.run(command, check=False, capture_output=True, text=True).stdout
    return f"{releases.MODULES['etcd']} v{releases.pinned('3.6')} " in pins


def _add_sources(charm: zipfile.ZipFile, sources: bytes) -> None:
    """Copy the files of a tar archive into the charm, keeping their executable bits."""
    with tarfile.open(fileobj=io.BytesIO(sources)) as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            entry = zipfile.ZipInfo(member.name, date_time=(2024, 1, 1, 0, 0, 0))
            entry.external_attr = (0o100755 if member.mode & 0o100 else 0o100644) << 16
            content = archive.extractfile(member)
            assert content
            charm.writestr(entry, content.read())


def _add_etcd(charm: zipfile.ZipFile, git: list[str], commit: str) -> None:
    """Add the etcd releases that a commit bundles, as that commit's own script builds them."""
    if b"releases.py copy" not in subprocess.check_output(
        [*git, "show", f"{commit}:charmcraft.yaml"]
    ):
        return
    with tempfile.TemporaryDirectory() as name:
        home = pathlib.Path(name)
        sources = subprocess.check_output([*git, "archive", commit, "scripts", "requirements"])
        subprocess.run(["tar", "--extract"], input=sources, cwd=home, check=True)
        cache = home / releases.COPY_CACHE
        cache.parent.mkdir()
        cache.symlink_to(releases.host_cache())
        # With a Go on its path, the script does not install one.
        go = releases.toolchain(releases.PINS / releases.DEFAULT, releases.host_cache())
        command = ["scripts/releases.py", "copy", "releases", go_toolchain.host_architecture()]
        env = go.environment() | {"HOME": name}
        subprocess.run([sys.executable, *command], cwd=home, env=env, check=True)
        for path in sorted(home.glob("releases/*")):
            charm.write(path, path.relative_to(home), zipfile.ZIP_STORED)


def await_bundled_etcd(cluster: Cluster, timeout: float = 600) -> None:
    """Wait until the upgrade to the current charm's default etcd has finished."""
    wanted = {releases.pinned(releases.DEFAULT)}
    eventually(lambda: release.versions(cluster) == wanted, timeout, every=5)
    cluster.wait_healthy(len(cluster.units()), timeout)


def refresh(cluster: Cluster, charm: pathlib.Path, timeout: float = 300) -> None:
    """Refresh to `charm`, and wait until every unit runs its code and reports healthy."""
    count, before = len(cluster.units()), _count_upgrade_hooks(cluster)
    start_refresh(cluster, charm, timeout)
    # While a unit unpacks the charm, it is idle and shows the status of the previous revision.
    eventually(lambda: _count_upgrade_hooks(cluster) >= before + count, timeout, every=2)
    eventually(lambda: set(cluster.everywhere(_UNIT_IS_CURRENT).values()) == {"current"}, timeout)
    cluster.wait_healthy(count, timeout)


def _count_upgrade_hooks(cluster: Cluster) -> int:
    pattern = rf'^unit-{cluster.app}-\d+: .* ran "upgrade-charm" hook'
    return len(re.findall(pattern, cluster.juju.debug_log(), re.MULTILINE))


def start_refresh(cluster: Cluster, charm: pathlib.Path, timeout: float = 300) -> None:
    """Refresh to `charm`, and wait until every unit has its code."""
    with zipfile.ZipFile(charm) as packed:
        # Each packing has another manifest, so this file identifies the revision on a unit.
        wanted = packed.read("manifest.yaml") + packed.read("src/charm.py")
    digest = hashlib.sha256(wanted).hexdigest()
    cluster.juju.refresh(cluster.app, path=charm)

    def unpacked(unit: str) -> bool:
        folder = f"/var/lib/juju/agents/unit-{unit.replace('/', '-')}/charm"
        command = f"cat {folder}/manifest.yaml {folder}/src/charm.py | sha256sum"
        return digest in cluster.shell(unit, command, ok=False)

    eventually(lambda: all(map(unpacked, cluster.units())), timeout)
    eventually(lambda: not any(unit.upgrading_from for unit in cluster.units().values()), timeout)


def check_refreshed(cluster: Cluster, load: Load | None = None) -> None:
    """Assert that the cluster is healthy, that no hook failed and that no write was lost.

    Args:
        cluster: a cluster that `refresh` has returned for.
        load: a client that wrote during the refresh; it is stopped here.
    """
    units = cluster.units()
    if load is not None:
        cluster.check(len(units), load)
        assert load.longest_gap() < 30, "the refresh kept clients out"
    assert cluster.failed_hooks() == []
    assert cluster.run("health").results["healthy"] == "true"
    for unit in units:
        assert "is healthy" in cluster.shell(unit, "etcd-admin health")
        files = cluster.shell(unit, "cd /etc/etcd && stat -c '%a %n' *.json").splitlines()
        assert sorted(files) == ["600 keeper-secrets.json", "644 admin.json", "644 keeper.json"]
