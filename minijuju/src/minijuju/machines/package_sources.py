"""The package mirrors of the host, for a root directory that packages are installed in."""

from __future__ import annotations

import dataclasses
import pathlib
import shlex
import shutil

from minijuju.machines import image_recipe, system

_APT_CONFIGURATION = """\
APT::Install-Recommends "false";
APT::Get::Assume-Yes "true";
APT::Sandbox::User "root";
Acquire::Languages "none";
Acquire::PDiffs "false";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
"""
_CONNECTION = ("etc/apt/sources.list.d/build.list", "etc/apt/apt.conf.d/99build",
               "usr/sbin/policy-rc.d")  # fmt: skip


def connect(root: pathlib.Path, of: image_recipe.Recipe) -> None:
    """Give a root directory the host's mirrors, name servers and a rule to start no service."""
    lines = [f"deb {source.uri} {source.suite} {source.component}" for source in of_image(of)]
    configuration, files = _apt_transport()
    system.write(root, _CONNECTION[0], "\n".join(lines) + "\n")
    system.write(root, _CONNECTION[1], configuration)
    system.write(root, "etc/apt/apt.conf.d/90minijuju", _APT_CONFIGURATION)
    system.write(root, _CONNECTION[2], "#!/bin/sh\nexit 101\n", 0o755)
    for file in (*files, *pathlib.Path("/etc/apt/auth.conf.d").glob("*.conf")):
        inside = root / str(file).lstrip("/")
        if not inside.exists():
            inside.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(file, inside)
    (root / "etc/apt/sources.list").write_text("")
    (root / "etc/resolv.conf").unlink(missing_ok=True)
    shutil.copyfile("/etc/resolv.conf", root / "etc/resolv.conf")


def disconnect(root: pathlib.Path) -> None:
    """Take away what connect() gave, and what was downloaded through it."""
    _, files = _apt_transport()
    for name in _CONNECTION:
        (root / name).unlink(missing_ok=True)
    for file in (*files, *(root / "etc/apt/auth.conf.d").glob("*.conf")):
        inside = root / str(file).lstrip("/") if file in files else file
        inside.unlink(missing_ok=True)
    for folder in ("var/lib/apt/lists", "var/cache/apt/archives"):
        shutil.rmtree(root / folder, ignore_errors=True)
        (root / folder / "partial").mkdir(parents=True)
    for pattern in ("var/cache/apt/*.bin", "var/log/*.log", "var/log/apt/*"):
        for file in root.glob(pattern):
            file.unlink()


def of_image(of: image_recipe.Recipe) -> list[Source]:
    """The host's sources turned to the image's suite, the suite itself first.

    Raises:
        system.Unsupported: the host's apt has no source of its own distribution.
    """
    host = system.os_release().get("VERSION_CODENAME", "")
    found: list[Source] = []
    for source in _host_sources():
        base, dash, pocket = source.suite.partition("-")
        if base == host and pocket != "backports" and source.component in components(of):
            found.append(dataclasses.replace(source, suite=f"{of.suite}{dash}{pocket}"))
    found.sort(key=lambda source: source.suite != of.suite)
    if not found or found[0].suite != of.suite:
        raise system.Unsupported(
            f"Cannot find a package mirror: apt on this host has no source for {host or 'itself'}."
        )
    return found


def proxies() -> dict[str, str]:
    """The proxies of the host's apt, as debootstrap's downloader wants them."""
    env: dict[str, str] = {}
    for scheme in ("http", "https"):
        shell = system.run("apt-config", "shell", "PROXY", f"Acquire::{scheme}::Proxy")
        value = shlex.split(shell.strip().removeprefix("PROXY=") or "''")[0]
        if value and value != "DIRECT":
            env[f"{scheme}_proxy"] = value
    return env


def components(of: image_recipe.Recipe) -> list[str]:
    """The parts of the distribution that an image may take packages from."""
    return ["main", "universe"] if of.distribution == "ubuntu" else ["main"]


@dataclasses.dataclass(frozen=True)
class Source:
    """One line of the host's apt sources."""

    uri: str
    suite: str
    component: str


def _host_sources() -> list[Source]:
    """The host's own binary package sources, as apt understands them."""
    found = _known_sources()
    if not found:
        # Of an index that was never downloaded apt says nothing.
        system.run("apt-get", "update", timeout=300)
        found = _known_sources()
    return found


def _known_sources() -> list[Source]:
    form = "$(CREATED_BY) $(REPO_URI) $(CODENAME) $(RELEASE) $(COMPONENT) $(ORIGIN)"
    found: list[Source] = []
    own: list[Source] = []
    for line in system.run("apt-get", "indextargets", "--format", form).splitlines():
        kind, uri, codename, release, component, *origin = (*line.split(), "", "", "", "", "")
        if kind == "Packages" and component:
            # A source may say "stable"; what has no code name keeps the variable's. The updates of
            # Ubuntu have that of the release itself.
            named = release.partition("-")[0] == codename.partition("-")[0]
            suite = release if named or codename.startswith("$") else codename
            source = Source(_plain(uri), suite, component)
            if source not in found:
                found.append(source)
                own += [source] if origin[0] in ("Debian", "Ubuntu") else []
    # Others have no such mirror to offer, and the image has no keys for them; but a copy of the
    # distribution may have another name, also beside the distribution's own security updates.
    host = system.os_release().get("VERSION_CODENAME", "")
    return own if any(source.suite == host for source in own) else found


def _plain(uri: str) -> str:
    """A mirror's address; of a ``mirror+file:`` list, the first one in it."""
    if uri.startswith("mirror+file:"):
        listed = pathlib.Path(uri.removeprefix("mirror+file:").rstrip("/")).read_text().split()
        return listed[0]
    return uri


def _apt_transport() -> tuple[str, list[pathlib.Path]]:
    """How the host's apt reaches its mirrors: configuration text, and the files it names."""
    lines: list[str] = []
    files: list[pathlib.Path] = []
    for line in system.run("apt-config", "dump").splitlines():
        key, _, value = line.partition(" ")
        kind = key.lower().rsplit("::", 1)[-1]
        value = value.strip('";')
        wanted = key.lower().startswith(("acquire::http", "acquire::retries"))
        if not wanted or not value or kind == "proxy-auto-detect":
            continue
        lines.append(line)
        if value.startswith("/") and pathlib.Path(value).is_file():
            files.append(pathlib.Path(value))
    return "\n".join(lines) + "\n", files
