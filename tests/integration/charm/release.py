"""Build etcd release tarballs from local binaries, and attach them as a resource."""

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
"""The etcd binaries of the machines' distribution, if it has version 3.5."""
BUNDLED = BUILT.with_name("etcd-bundled")
"""The etcd binaries that a new cluster runs."""
PROGRAMS = ("etcd", "etcdctl", "etcdutl")


def built(minor: str) -> pathlib.Path:
    """Return the folder in which `scripts/releases.py` built a minor version.

    Raises:
        FileNotFoundError: that version has not been built.
    """
    found = sorted(BUILT.glob(f"{minor}*"))
    if not found:
        raise FileNotFoundError(f"no release of etcd {minor} was built")
    return found[0]


def archive(path: pathlib.Path, members: Mapping[str, bytes], mode: int = 0o755) -> pathlib.Path:
    """Write a tarball with these files, and return its path."""
    with tarfile.open(path, "w:gz", compresslevel=1) as tar:
        for name, content in members.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), mode
            tar.addfile(entry, io.BytesIO(content))
    return path


def packed(path: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    """Write a release tarball with the binaries in `folder`, and return its path."""
    there = [folder / name for name in PROGRAMS if (folder / name).exists()]
    return archive(path, {f"etcd/{each.name}": each.read_bytes() for each in there})


def rebuilt(cluster: Cluster, folder: pathlib.Path, mark: bytes = b"rebuilt") -> pathlib.Path:
    """Return a release with a unit's current binaries, made different by appending `mark`."""
    unit = next(iter(cluster.units()))
    for name in PROGRAMS:
        cluster.shell(unit, f"install -m 755 /usr/local/lib/etcd/{name} /home/ubuntu/{name}")
        cluster.juju.scp(f"{unit}:/home/ubuntu/{name}", str(folder / name))
    content = {f"etcd/{name}": (folder / name).read_bytes() + mark for name in PROGRAMS}
    return archive(folder / "etcd.tar.gz", content)


def attach(cluster: Cluster, release: pathlib.Path) -> None:
    """Attach a release as the `etcd` resource."""
    cluster.juju.cli("attach-resource", cluster.app, f"etcd={release}")


def running(cluster: Cluster) -> dict[str, str]:
    """Return the folder of the etcd binary that each unit runs."""
    exe = "readlink /proc/$(systemctl show etcd -p MainPID --value)/exe || true"
    return {unit: found.rpartition("/")[0] for unit, found in cluster.everywhere(exe).items()}


def versions(cluster: Cluster) -> set[str]:
    """Return the etcd versions that the units run, with "" for a unit whose etcd is stopped."""
    reported = cluster.everywhere(
        "$(readlink -f /proc/$(systemctl show etcd -p MainPID --value)/exe) --version "
        "| sed -n 's/^etcd Version: //p'"
    )
    return set(reported.values())


def renamed(path: pathlib.Path, folder: pathlib.Path, version: str) -> pathlib.Path:
    """Write a release whose binaries are patched to report another version of equal length."""
    own = version_of(folder)
    assert len(own) == len(version)
    there = [folder / name for name in PROGRAMS if (folder / name).exists()]
    change = own.encode(), version.encode()
    return archive(path, {f"etcd/{p.name}": p.read_bytes().replace(*change) for p in there})


def version_of(folder: pathlib.Path) -> str:
    """Return the version that the etcd binary in `folder` reports, such as `3.5.16`."""
    return ".".join(map(str, service.version(folder / "etcd")))


def stage(cluster: Cluster, release: pathlib.Path, version: str = "") -> None:
    """Attach a release that needs a manual upgrade, and wait until all units have staged it."""
    attach(cluster, release)
    cluster.says(cluster.leader(), f"{version} is available but not in use", timeout=300)
