"""The pinned Go toolchain: its checksum, the module proxy, and the host's Go settings."""

from __future__ import annotations

import pathlib
import platform
import zipfile

import go_toolchain
import pytest
import releases
from go_toolchain import MODULE, BuildError


@pytest.fixture(autouse=True)
def proxy(tmp_path, monkeypatch) -> pathlib.Path:
    """Return an empty folder that is the only module proxy."""
    folder = tmp_path / "proxy"
    folder.mkdir()
    monkeypatch.setenv("GOPROXY", folder.as_uri())
    monkeypatch.setenv("GOENV", str(tmp_path / "env"))
    return folder


def publish(proxy: pathlib.Path, script: str) -> str:
    """Publish toolchains whose `go` runs a shell script. Return the lines that pin them."""
    (proxy / MODULE / "@v").mkdir(parents=True, exist_ok=True)
    lines = ""
    for host in ("amd64", "arm64"):
        version = f"v0.0.1-go1.2.3.linux-{host}"
        with zipfile.ZipFile(proxy / MODULE / "@v" / f"{version}.zip", "w") as archive:
            archive.writestr(f"{MODULE}@{version}/bin/go", f"#!/bin/sh\necho {host}\n{script}")
            lines += f"{MODULE} {version} {go_toolchain.hash_module(archive)}\n"
    return lines


@pytest.fixture
def pin(proxy, tmp_path) -> pathlib.Path:
    (tmp_path / "toolchain.sum").write_text(publish(proxy, "env | grep -E '^C?GO' | sort"))
    return tmp_path / "toolchain.sum"


@pytest.mark.parametrize(("machine", "host"), [("x86_64", "amd64"), ("aarch64", "arm64")])
def test_toolchain_for_the_host_is_downloaded_once(pin, tmp_path, monkeypatch, machine, host):
    monkeypatch.setattr(platform, "machine", lambda: machine)
    go_toolchain.ensure(pin, tmp_path / "cache")
    monkeypatch.setenv("GOPROXY", "off")
    assert go_toolchain.ensure(pin, tmp_path / "cache").run([], tmp_path).startswith(host)


def test_changed_or_damaged_toolchain_is_not_unpacked(pin, proxy, tmp_path):
    publish(proxy, "echo changed")
    with pytest.raises(BuildError, match="checksum"):
        go_toolchain.ensure(pin, tmp_path / "cache")
    for path in proxy.rglob("*.zip"):
        path.write_bytes(path.read_bytes()[:50])
    with pytest.raises(BuildError, match="damaged"):
        go_toolchain.ensure(pin, tmp_path / "cache")
    assert [path.suffix for path in (tmp_path / "cache").iterdir()] == [".lock"]


def test_host_build_settings_are_ignored(pin, tmp_path, monkeypatch):
    go = go_toolchain.ensure(pin, tmp_path / "cache")
    before = go.run([], tmp_path)
    for name in ("GOFLAGS", "GOAMD64", "GOROOT", "GOMODCACHE", "GOTOOLCHAIN", "CGO_ENABLED"):
        monkeypatch.setenv(name, "other")
    (tmp_path / "env").write_text("GOEXPERIMENT=other\n")
    assert go.run([], tmp_path) == before
    assert "GOENV=off" in before


def test_proxy_comes_from_the_environment_or_else_the_file(proxy, tmp_path, monkeypatch):
    (tmp_path / "env").write_text("GOPROXY=off\n")
    assert go_toolchain.read_download_settings()["GOPROXY"] == proxy.as_uri()
    monkeypatch.delenv("GOPROXY")
    assert go_toolchain.read_download_settings()["GOPROXY"] == "off"


@pytest.mark.parametrize(
    ("first", "works"),
    [("{}/missing,", True), ("{}/broken|", True), ("{}/broken,", False), ("off,", False)],
)
def test_next_proxy_is_tried_as_in_go(proxy, monkeypatch, first: str, works: bool):
    (proxy / "file").write_bytes(b"content")
    (proxy / "broken/file").mkdir(parents=True)
    monkeypatch.setenv("GOPROXY", first.format(proxy.as_uri()) + proxy.as_uri())
    if works:
        assert go_toolchain.download("file") == b"content"
    else:
        with pytest.raises(BuildError):
            go_toolchain.download("file")


def test_default_proxy_comes_from_the_hosts_go(proxy, tmp_path, monkeypatch):
    monkeypatch.delenv("GOPROXY")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(BuildError, match="GOPROXY"):
        go_toolchain.download("file")
    (tmp_path / "go").write_text(f"#!/bin/sh\necho {proxy.as_uri()},direct\n")
    (tmp_path / "go").chmod(0o755)
    (proxy / "file").write_bytes(b"content")
    assert go_toolchain.download("file") == b"content"


def test_host_without_go_gets_the_toolchain_from_its_origin(proxy, tmp_path, monkeypatch):
    monkeypatch.delenv("GOPROXY")
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(go_toolchain, "_ORIGIN", proxy.as_uri())
    (proxy / MODULE).mkdir(parents=True)
    (proxy / MODULE / "file").write_bytes(b"content")
    assert go_toolchain.download(f"{MODULE}/file") == b"content"


def test_published_releases_exclude_previews(proxy):
    listing = proxy / releases.MODULES["etcd"] / "@v/list"
    listing.parent.mkdir(parents=True)
    listing.write_text("v3.6.18\nv3.8.0-alpha.0\n")
    assert releases.published() == ["3.6.18"]
    listing.write_text("")
    with pytest.raises(BuildError):
        releases.published()


def test_host_without_go_lists_releases_through_the_pinned_toolchain(proxy, tmp_path, monkeypatch):
    monkeypatch.delenv("GOPROXY")
    monkeypatch.setenv("PATH", str(tmp_path))
    go, listing = tmp_path / "bin/go", proxy / releases.MODULES["etcd"] / "@v/list"
    for file, text in ((go, f"#!/bin/sh\necho {proxy.as_uri()},direct\n"), (listing, "v3.6.18\n")):
        file.parent.mkdir(parents=True)
        file.write_text(text)
    go.chmod(0o755)
    monkeypatch.setattr(go_toolchain, "ensure", lambda *_: go_toolchain.Toolchain(tmp_path, proxy))
    assert releases.published() == ["3.6.18"]
