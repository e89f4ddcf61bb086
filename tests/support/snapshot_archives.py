"""Build compressed and archived snapshots, in the formats that operators may supply."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import pathlib
import subprocess
import tarfile
import zipfile
from typing import TYPE_CHECKING

from support import needs

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

_SEED = pathlib.Path(__file__).parents[1] / "fuzzing" / "seeds" / "snapshot.gz"
SNAPSHOT = gzip.decompress(_SEED.read_bytes())
"""A small snapshot from a real etcd."""


def zstd(content: bytes) -> bytes:
    needs.require("zstd")
    command = ["zstd", "-q", "-c"]
    return subprocess.run(command, input=content, capture_output=True, check=True).stdout


COMPRESSORS: dict[str, Callable[[bytes], bytes]] = {
    "gzip": lambda content: gzip.compress(content, 1, mtime=0),
    "zstd": zstd,
    "xz": lambda content: lzma.compress(content, preset=0),
    "bzip2": lambda content: bz2.compress(content, 1),
}


def tar(entries: Mapping[str, bytes], *others: tarfile.TarInfo) -> bytes:
    """Return a tar with the empty members `others`, followed by the regular files `entries`."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for info in others:
            archive.addfile(info)
        for name, content in entries.items():
            info = tarfile.TarInfo(name)
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return out.getvalue()


def zip_(entries: Mapping[str, bytes], method: int = zipfile.ZIP_DEFLATED) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        for name, content in entries.items():
            archive.writestr(zipfile.ZipInfo(name), content, method)
    return out.getvalue()


def classic_tarball(data_dir: pathlib.Path, target: pathlib.Path) -> pathlib.Path:
    """Pack the database of a running etcd as the classic charm's `snapshot` action does.

    With keys-version=v3, that action copies `member/snap/db` into an empty directory and packs the
    directory with tar and gzip.
    """
    staging = target.with_name(f"{target.name}.staging")
    staging.mkdir()
    subprocess.run(["cp", data_dir / "member" / "snap" / "db", staging], check=True)
    subprocess.run(["tar", "czf", target, "."], cwd=staging, check=True)
    return target
