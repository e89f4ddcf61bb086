"""Build the charm's `etcd` resource from an upstream etcd release and its SHA256SUMS file.

`etcd_resource.py etcd-v3.6.18-linux-amd64.tar.gz SHA256SUMS` writes etcd.tar.gz. That file
contains only the programs, and checksums with which each unit verifies them. The same release
always gives the same bytes.
"""

from __future__ import annotations

import argparse
import gzip
import hashlib
import io
import pathlib
import sys
import tarfile
import tempfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "src"))

import errors  # noqa: E402
from cluster.model import versions  # noqa: E402
from etcd.release import tarball as release_tarball  # noqa: E402


def make(tarball: pathlib.Path, sums: pathlib.Path, target: pathlib.Path) -> str:
    """Write the resource to `target`, and return the version of etcd in it.

    Raises:
        errors.InstallError: the tarball is not an etcd release, does not match its published
            checksum, or is an unsupported or outdated release.
        OSError: a file cannot be read or written.
    """
    digest = hashlib.sha256(tarball.read_bytes()).hexdigest()
    lines = [line.split() for line in sums.read_text().splitlines() if line.strip()]
    if (digest, tarball.name) not in [(fields[0], fields[-1].lstrip("*")) for fields in lines]:
        raise errors.InstallError(
            f"{sums} does not list {tarball.name} with the checksum {digest}. Download both again"
        )
    with tempfile.TemporaryDirectory(dir=target.parent) as name:
        folder = pathlib.Path(name)
        release_tarball.unpack(tarball, folder)
        version = versions.dotted(release_tarball.check_binaries(folder))
        if warning := versions.outdated_warning(version):
            raise errors.InstallError(
                f"This release must not be published with the charm: {warning}"
            )
        programs = {path.name: path.read_bytes() for path in sorted(folder.iterdir())}
        _pack(programs, folder / target.name)
        (folder / target.name).replace(target)
    return version


def _pack(programs: dict[str, bytes], target: pathlib.Path) -> None:
    lines = [f"{hashlib.sha256(data).hexdigest()}  {name}\n" for name, data in programs.items()]
    with (
        target.open("wb") as file,
        gzip.GzipFile("", "wb", fileobj=file, mtime=0) as packed,
        tarfile.open(fileobj=packed, mode="w", format=tarfile.USTAR_FORMAT) as archive,
    ):
        for name, data in {"SHA256SUMS": "".join(lines).encode(), **programs}.items():
            entry = tarfile.TarInfo(f"etcd/{name}")
            entry.size, entry.mode = len(data), 0o755 if name in programs else 0o644
            archive.addfile(entry, io.BytesIO(data))


def main() -> int:
    """Build the resource and print the command that publishes it. Return 1 on failure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", type=pathlib.Path, help="etcd-vVERSION-linux-amd64.tar.gz")
    parser.add_argument("sums", type=pathlib.Path, help="SHA256SUMS of that release")
    parser.add_argument("--output", type=pathlib.Path, default=pathlib.Path("etcd.tar.gz"))
    options = parser.parse_args()
    try:
        version = make(options.release, options.sums, options.output.absolute())
    except (errors.InstallError, OSError) as error:
        print(f"ERROR {error}", file=sys.stderr)
        return 1
    print(f"{options.output} contains etcd {version}. To publish it with the charm, run:")
    print(f"charmcraft upload-resource etcd etcd --filepath={options.output}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
