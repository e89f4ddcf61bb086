"""Download and run a Go toolchain that is pinned by checksum. The host needs no Go.

Go publishes each toolchain as a version of the module `golang.org/toolchain`. A pin is a file in
the format of go.sum, with one line for each host architecture.

This module also runs in charmcraft's build environment, so it imports only the standard library.
"""

from __future__ import annotations

import base64
import dataclasses
import fcntl
import hashlib
import http.client
import io
import os
import pathlib
import platform
import re
import subprocess
import tempfile
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from collections.abc import Callable

MODULE = "golang.org/toolchain"
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
"""Go's name for each supported value of `uname -m`."""
DOWNLOAD_SETTINGS = ("GOAUTH", "GONOPROXY", "GONOSUMDB", "GOPRIVATE", "GOPROXY", "GOSUMDB")
"""The only Go settings that are taken from the host. None of them can change a program."""
BUILD_SETTINGS = {
    "CGO_ENABLED": "0",  # Link statically, so that the programs run on any distribution.
    "GOENV": "off",
    "GOTOOLCHAIN": "local",
    "GOWORK": "off",
}
_ORIGIN = "https://go.dev/dl/mod"
"""Where the Go project itself publishes `MODULE`. It has no other modules."""
_TIMEOUT = 3600  # seconds for one Go command


class BuildError(Exception):
    """A release or its toolchain cannot be pinned, downloaded or built."""


@dataclasses.dataclass(frozen=True)
class Toolchain:
    """An unpacked toolchain in `root`, which keeps modules and compiled packages in `cache`."""

    root: pathlib.Path
    cache: pathlib.Path

    def environment(self, architecture: str = "") -> dict[str, str]:
        """Return the environment for building programs for an architecture, or for the host."""
        return {
            **{k: v for k, v in os.environ.items() if not k.startswith(("GO", "CGO_"))},
            **read_download_settings(),
            **BUILD_SETTINGS,
            "GOARCH": architecture,
            # Go does not verify a module again after unpacking it, so avoid the host's copies.
            "GOPATH": str(self.cache),
            "GOCACHE": str(self.cache / "compiled"),
            "GOFLAGS": "-modcacherw",  # Let `rm -r` delete the cache.
            # Let the compiler trade memory for time: it collects garbage only near the limit.
            "GOGC": "off",
            "GOMEMLIMIT": "1GiB",
            "PATH": f"{self.root / 'bin'}:{os.environ.get('PATH', os.defpath)}",
        }

    def run(self, arguments: list[str], folder: pathlib.Path, architecture: str = "") -> str:
        """Run `go` in a folder, and return its output."""
        try:
            return subprocess.run(
                [self.root / "bin/go", *arguments],
                cwd=folder,
                env=self.environment(architecture),
                check=True,
                capture_output=True,
                text=True,
                timeout=_TIMEOUT,
            ).stdout
        except subprocess.TimeoutExpired as error:
            raise BuildError(str(error)) from error
        except subprocess.CalledProcessError as error:
            output = error.stdout + error.stderr
            raise BuildError(f"`go {' '.join(arguments)}` failed:\n{output}") from error


def host_architecture() -> str:
    """Return Go's name for this machine's architecture."""
    if platform.machine() not in ARCHITECTURES:
        raise BuildError(f"Building etcd needs an amd64 or arm64 host, not {platform.machine()}.")
    return ARCHITECTURES[platform.machine()]


def read_download_settings() -> dict[str, str]:
    """Return the host's `DOWNLOAD_SETTINGS`, from the environment or the file of `go env -w`."""
    folder = os.environ.get("XDG_CONFIG_HOME") or pathlib.Path.home() / ".config"
    file = pathlib.Path(os.environ.get("GOENV") or f"{folder}/go/env")
    lines = file.read_text().splitlines() if os.access(file, os.R_OK) else []
    stored = dict(line.split("=", 1) for line in lines if "=" in line)
    found = {name: os.environ.get(name) or stored.get(name) for name in DOWNLOAD_SETTINGS}
    return {name: value for name, value in found.items() if value}


def find_proxies() -> str:
    """Return GOPROXY, or else the default of any Go that the host has, or else ""."""
    if configured := read_download_settings().get("GOPROXY"):
        return configured
    try:
        return subprocess.check_output(["go", "env", "GOPROXY"], text=True, timeout=60).strip()
    except (OSError, subprocess.SubprocessError):
        return ""


def download(path: str, proxies: str = "") -> bytes:
    """Return a file from the module proxies in `proxies`, or else in GOPROXY.

    As in Go, the proxy after a comma is tried only if the file was not found. The proxy after a
    `|` is tried after any error.
    """
    proxies = proxies or find_proxies() or (_ORIGIN if path.startswith(MODULE) else "")
    problem = "no module proxy is configured"
    for proxy, separator in re.findall(r"([^,|\s]+)\s*([,|]?)", proxies):
        if proxy in ("off", "direct"):
            break
        try:
            with urllib.request.urlopen(_make_request(proxy, path), timeout=120) as response:
                return response.read()
        except (OSError, ValueError, http.client.HTTPException) as error:
            problem = str(error)
            if not _is_not_found(error) and separator == ",":  # That call closes the response.
                break
    raise BuildError(f"Cannot download {path}: {problem}. Check the version and GOPROXY.")


def _make_request(proxy: str, path: str) -> urllib.request.Request:
    url = urllib.parse.urlsplit(proxy if "://" in proxy else f"https://{proxy}")
    login, _, host = url.netloc.rpartition("@")
    request = urllib.request.Request(f"{url.scheme}://{host}{url.path.rstrip('/')}/{path}")
    if login:
        token = base64.b64encode(urllib.parse.unquote_to_bytes(login)).decode()
        request.add_unredirected_header("Authorization", f"Basic {token}")
    return request


def _is_not_found(error: Exception) -> bool:
    if isinstance(error, urllib.error.HTTPError):
        error.close()
        return error.code in (404, 410)
    return isinstance(error, urllib.error.URLError) and isinstance(error.reason, FileNotFoundError)


def hash_module(archive: zipfile.ZipFile) -> str:
    """Return the checksum that go.sum has for a module. It covers file names and contents."""
    total = hashlib.sha256()
    for name in sorted(archive.namelist()):
        total.update(f"{hashlib.sha256(archive.read(name)).hexdigest()}  {name}\n".encode())
    return f"h1:{base64.b64encode(total.digest()).decode()}"


def ensure(pin: pathlib.Path, cache: pathlib.Path) -> Toolchain:
    """Return the toolchain that a file pins for this host. Download it if the cache lacks it."""
    line = rf"^{MODULE} (\S+\.linux-{host_architecture()}) (\S+)$"
    if not (found := re.search(line, pin.read_text(), re.MULTILINE)):
        raise BuildError(f"{pin} pins no toolchain for {host_architecture()}.")
    version, checksum = found.groups()
    root = cache / f"{version}-{hashlib.sha256(checksum.encode()).hexdigest()[:8]}"
    create_once(root, lambda folder: _install(version, checksum, folder))
    return Toolchain(root, cache)


def _install(version: str, checksum: str, root: pathlib.Path) -> None:
    print(f"  ... downloading {version.partition('-')[2]}", flush=True)
    try:
        archive = zipfile.ZipFile(io.BytesIO(download(f"{MODULE}/@v/{version}.zip")))
        actual = hash_module(archive)
    except zipfile.BadZipFile as error:
        raise BuildError(f"The download of {MODULE} {version} is damaged: {error}") from error
    if actual != checksum:
        raise BuildError(f"{MODULE} {version} has the checksum {actual}, not {checksum}.")
    for entry in archive.namelist():
        # A module has no file modes, and cannot contain the go.mod of another module.
        name = entry.removeprefix(f"{MODULE}@{version}/").replace("/_go.mod", "/go.mod")
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(archive.read(entry))
        if name.startswith(("bin/", "pkg/tool/")):
            (root / name).chmod(0o755)


def create_once(folder: pathlib.Path, fill: Callable[[pathlib.Path], None]) -> None:
    """Create a folder of a shared cache atomically, unless it exists. `fill` writes its files."""
    if folder.exists():
        return
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(f".{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if folder.exists():
            return
        with tempfile.TemporaryDirectory(dir=folder.parent, prefix=".building-") as name:
            partial = pathlib.Path(name, "made")
            partial.mkdir()
            fill(partial)
            os.sync()  # A power loss must not leave incomplete files under the final name.
            partial.rename(folder)
