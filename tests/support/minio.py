"""A real MinIO, with its Object Lock and policies, and what a stolen key can do to it."""

from __future__ import annotations

import contextlib
import json
import os
import pathlib
import re
import subprocess
from typing import TYPE_CHECKING

from etcd.server import temporary
from functional import signing
from functional.backup.store_proxy import StoreProxy
from support import conda_forge

if TYPE_CHECKING:
    from collections.abc import Generator

DOCS = pathlib.Path(__file__).parents[2] / "docs"
RCLONE = DOCS.parent / "build" / "rclone-debian" / "rclone"
"""The rclone that units run."""
_ADMIN, _PASSWORD = "administrator", "password-for-tests"


class MinIO:
    """A server whose data is in `folder`. It can serve that data at one address after another.

    Clients reach it through a proxy with a private CA, which adds a rule of AWS and one of Ceph.
    """

    def __init__(self, folder: pathlib.Path) -> None:
        packages = "minio-server=2025.01.20.*", "minio-client=2025.08.13.*", "awscli=2.*"
        self.programs = conda_forge.install("minio-and-aws", *packages)
        self.folder = folder
        self.authority = signing.Authority(folder / "ca", "store")
        self._port, self._proxy_port = temporary.free_ports(2)
        self._address = f"127.0.0.1:{self._port}"
        self._endpoint = ""
        (folder / "aws-config").write_text(f"[default]\nca_bundle = {self.authority.pem}\n")

    @property
    def environment(self) -> dict[str, str]:
        """The variables with which `mc`, `aws` and rclone reach this server, and no other."""
        return {
            "MC_HOST_admin": f"http://{_ADMIN}:{_PASSWORD}@{self._address}",
            "MC_CONFIG_DIR": str(self.folder / "mc"),
            "MC_UPDATE": "off",
            "AWS_ACCESS_KEY_ID": _ADMIN,
            "AWS_SECRET_ACCESS_KEY": _PASSWORD,
            "AWS_CONFIG_FILE": str(self.folder / "aws-config"),
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL": self._endpoint,
            "SSL_CERT_FILE": str(self.authority.pem),
        }

    @contextlib.contextmanager
    def serving(self, host: str = "127.0.0.1") -> Generator[None]:
        """Serve during the block."""
        self._endpoint = f"https://{host}:{self._proxy_port}"
        variables = {"MINIO_ROOT_USER": _ADMIN, "MINIO_ROOT_PASSWORD": _PASSWORD}
        variables |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "HOME": str(self.folder)}
        command = [self.programs / "minio", "server", "--quiet", f"--address={self._address}"]
        proxy = StoreProxy(self._port, self.authority, (host, self._proxy_port), tls_behind=False)
        proxy.needs_md5 = proxy.hides_missing = True
        with (
            contextlib.closing(proxy),
            subprocess.Popen([*command, self.folder / "data"], env=variables) as server,
        ):
            try:
                self.run("mc ready admin")
                yield
            finally:
                server.terminate()

    def create_key(self, name: str) -> str:
        """Create a key with the guide's commands, and return its rclone.conf."""
        (self.folder / "policy.json").write_text(read_blocks("how-to/backups.md", "json")[0])
        commands = read_blocks("how-to/backups.md", "bash")[0]
        self.run(commands, key_id=name, key_secret=f"secret-of-{name}")
        return self._rclone_config(name, f"secret-of-{name}")

    def run(self, commands: str, **variables: str) -> str:
        """Run shell commands that use `mc`, `aws` or rclone, and return their output."""
        path = f"{self.programs}:{RCLONE.parent}:{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", commands],
            env={"PATH": path, "HOME": str(self.folder), **self.environment, **variables},
            cwd=self.folder, capture_output=True, text=True, timeout=300, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout

    def _rclone_config(self, key_id: str, secret: str) -> str:
        """Return the guide's rclone.conf for this server."""
        text = read_blocks("how-to/backups.md", "ini")[0]
        values = {"AWS": "Minio", "REGION": "us-east-1", "KEY_ID": key_id, "SECRET": secret}
        for placeholder, value in values.items():
            text = text.replace(f"= {placeholder}\n", f"= {value}\n")
        return f"{text}endpoint = {self._endpoint}\n"

    def versions(self) -> list[dict]:
        """Return every version and delete marker in `my-bucket`."""
        listed = self.run("mc ls --json --versions --recursive admin/my-bucket")
        return [json.loads(line) for line in listed.splitlines()]

    def attack(self, config: str) -> None:
        """With the key in an rclone configuration, overwrite and delete all of `my-bucket`.

        Assert that the key can do nothing that would last.
        """
        (self.folder / "stolen.conf").write_text(config)
        key_id, secret = re.findall(r"access_key\w* = (\S+)", config)
        self.run(
            "rclone lsf --recursive --files-only store:my-bucket > names\n"
            'while read -r name; do mkdir -p "junk/${name%/*}"; echo junk > "junk/$name"; '
            "done < names\n"
            "rclone copy --ignore-times --s3-no-check-bucket junk store:my-bucket\n"
            "rclone delete store:my-bucket",
            RCLONE_CONFIG="stolen.conf",
        )
        versions = self.versions()
        marker = next(each for each in versions if each.get("isDeleteMarker"))
        version = next(each for each in versions if each["size"])
        for command in (
            *(f"rm --vid {v['versionId']} stolen/my-bucket/{v['key']}" for v in (marker, version)),
            "ilm rule import stolen/my-bucket < <(mc ilm rule export admin/my-bucket)",
            "version suspend stolen/my-bucket",
        ):
            alias = f"http://{key_id}:{secret}@{self._address}"
            assert "Access Denied" in self.run(f"! mc {command} 2>&1", MC_HOST_stolen=alias)


def read_blocks(page: str, language: str) -> list[str]:
    """Return a page's code blocks in one language."""
    return re.findall(rf"(?s)```{language}\n(.*?)```", (DOCS / page).read_text())
