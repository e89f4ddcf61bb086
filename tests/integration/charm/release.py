"""Releases of etcd as they are attached: made of programs that are at hand."""

from __future__ import annotations

import io
import pathlib
import tarfile
from typing import TYPE_CHECKING

from etcd.server import service

if TYPE_CHECKING:
    from collections.abc import Mapping

    from cluster_under_test import Cluster

BUILT = pathlib.Path(__file__).parents[3] / "build" / "etcd-releases"
PACKAGED = BUILT.with_name("etcd-3.5")
"""The programs of the machines' distribution, where that has 3.5."""
PROGRAMS = ("etcd", "etcdctl", "etcdutl")


def built(minor: str) -> pathlib.Path:
    """Where `scripts/releases.py` has put its release of a minor version.

    Raises:
        FileNotFoundError: it has built none.
    """
    found = sorted(BUILT.glob(f"{minor}*"))
    if not found:
        raise FileNotFoundError(f"no release of etcd {minor} was built")
    return found[0]


def archive(path: pathlib.Path, members: Mapping[str, bytes], mode: int = 0o755) -> pathlib.Path:
    """A tarball of these files."""
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), mode
            tar.addfile(entry, io.BytesIO(content))
    return path


def packed(path: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    """A release of the programs in a folder."""
    there = [folder / name for name in PROGRAMS if (folder / name).exists()]
    return archive(path, {f"etcd/{each.name}": each.read_bytes() for each in there})


def rebuilt(cluster: Cluster, folder: pathlib.Path, mark: bytes = b"rebuilt") -> pathlib.Path:
    """Another build of the etcd that a unit runs: the same programs, and something behind them."""
    unit = next(iter(cluster.units()))
    for name in PROGRAMS:
        cluster.shell(unit, f"install -m 755 /usr/local/lib/etcd/{name} /home/ubuntu/{name}")
        cluster.juju.scp(f"{unit}:/home/ubuntu/{name}", str(folder / name))
    content = {f"etcd/{name}": (folder / name).read_bytes() + mark for name in PROGRAMS}
    return archive(folder / "etcd.tar.gz", content)


def attach(cluster: Cluster, release: pathlib.Path) -> None:
    """Attach a release."""
    cluster.juju.cli("attach-resource", cluster.app, f"etcd={release}")


def running(cluster: Cluster) -> dict[str, str]:
    """The folder of the etcd that each unit runs."""
    exe = "readlink /proc/$(systemctl show etcd -p MainPID --value)/exe || true"
    return {unit: found.rpartition("/")[0] for unit, found in cluster.everywhere(exe).items()}


def versions(cluster: Cluster) -> set[str]:
    """What the units' etcd runs, "" for one that is between two releases."""
    told = cluster.everywhere(
        "$(readlink -f /proc/$(systemctl show etcd -p MainPID --value)/exe) --version "
        "| sed -n 's/^etcd Version: //p'"
    )
    return set(told.values())


def renamed(path: pathlib.Path, folder: pathlib.Path, version: str) -> pathlib.Path:
    """A release of the programs in a folder, which call themselves a version of as many digits."""
    own = version_of(folder)
    assert len(own) == len(version)
    there = [folder / name for name in PROGRAMS if (folder / name).exists()]
    change = own.encode(), version.encode()
    return archive(path, {f"etcd/{p.name}": p.read_bytes().replace(*change) for p in there})


def version_of(folder: pathlib.Path) -> str:
    """What the etcd in a folder calls itself, `3.5.16`."""
    return ".".join(map(str, service.version(folder / "etcd")))


def stage(cluster: Cluster, release: pathlib.Path, version: str = "") -> None:
    """Attach a release that does not take over by itself, and wait until all units have it."""
    attach(cluster, release)
    cluster.says(cluster.leader(), f"{version} is staged", timeout=300)
