"""Let a root directory install packages from the host's apt mirrors."""

import dataclasses
import pathlib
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
# A host whose mirror is a snapshot turns off Check-Valid-Until, and the image uses that mirror.
_INHERITED_SETTINGS = ("acquire::http", "acquire::retries", "acquire::check-valid-until")
_CONNECTION = ("etc/apt/sources.list.d/build.list", "etc/apt/apt.conf.d/99build",
               "usr/sbin/policy-rc.d")  # fmt: skip


def connect(root: pathlib.Path, recipe: image_recipe.Recipe) -> None:
    """Prepare a root directory for apt: give it the host's mirrors and settings."""
    copy_settings(root)
    system.write(root, _CONNECTION[0], "\n".join(list_lines(recipe)) + "\n")
    system.write(root, "etc/apt/sources.list", "")


def list_lines(recipe: image_recipe.Recipe) -> list[str]:
    """Return an image's sources as the lines of a `sources.list`."""
    return [f"deb {source.uri} {source.suite} {source.component}" for source in for_image(recipe)]


def copy_settings(root: pathlib.Path) -> None:
    """Copy the host's name servers and apt's download settings into a root directory.

    Also prevent packages from starting services when they are installed.
    """
    configuration, files = _apt_transport()
    system.write(root, _CONNECTION[1], configuration)
    system.write(root, "etc/apt/apt.conf.d/90minijuju", _APT_CONFIGURATION)
    system.write(root, _CONNECTION[2], "#!/bin/sh\nexit 101\n", 0o755)
    for file in (*files, *pathlib.Path("/etc/apt/auth.conf.d").glob("*.conf")):
        inside = root / str(file).lstrip("/")
        if not inside.exists():
            inside.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(file, inside)
    (root / "etc/resolv.conf").unlink(missing_ok=True)
    shutil.copyfile("/etc/resolv.conf", root / "etc/resolv.conf")


def disconnect(root: pathlib.Path) -> None:
    """Undo `connect` or `copy_settings`, and delete apt's indexes, downloads and logs."""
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


def for_image(recipe: image_recipe.Recipe) -> list[Source]:
    """Return the host's apt sources, rewritten for the image's suite, with the main suite first.

    Raises:
        system.Unsupported: the host's apt has no source for its own distribution.
    """
    host = system.os_release().get("VERSION_CODENAME", "")
    found: list[Source] = []
    for source in _host_sources():
        base, dash, pocket = source.suite.partition("-")
        if base == host and pocket != "backports" and source.component in components(recipe):
            found.append(dataclasses.replace(source, suite=f"{recipe.suite}{dash}{pocket}"))
    found.sort(key=lambda source: source.suite != recipe.suite)
    if not found or found[0].suite != recipe.suite:
        raise system.Unsupported(
            f"Cannot find a package mirror: apt has no source for {host or 'this release'}."
        )
    return found


def components(recipe: image_recipe.Recipe) -> list[str]:
    """Return the archive components that an image can install packages from."""
    return ["main", "universe"] if recipe.distribution == "ubuntu" else ["main"]


@dataclasses.dataclass(frozen=True)
class Source:
    """One line of the host's apt sources."""

    uri: str
    suite: str
    component: str


def _host_sources() -> list[Source]:
    """Return the host's binary package sources, as apt reports them."""
    found = _known_sources()
    if not found:
        # apt lists a source only after its index has been downloaded once.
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
            # Use the code name as the suite, because the release can be an alias such as "stable".
            # Use the release instead in two cases: the source has no code name, so apt prints
            # "$(CODENAME)"; or the release is like "noble-updates", whose code name is "noble".
            named = release.partition("-")[0] == codename.partition("-")[0]
            suite = release if named or codename.startswith("$") else codename
            source = Source(_resolve_mirror(uri), suite, component)
            if source not in found:
                found.append(source)
                own += [source] if origin[0] in ("Debian", "Ubuntu") else []
    # Use only Debian's or Ubuntu's own sources, because the image lacks third parties' keys.
    # However, a private mirror may not name Debian or Ubuntu as its origin. So use all sources if
    # no source with one of these origins provides the host's release.
    host = system.os_release().get("VERSION_CODENAME", "")
    return own if any(source.suite == host for source in own) else found


def _resolve_mirror(uri: str) -> str:
    """Return a mirror's URI. For a `mirror+file:` list, return the first URI in the list."""
    if uri.startswith("mirror+file:"):
        listed = pathlib.Path(uri.removeprefix("mirror+file:").rstrip("/")).read_text().split()
        return listed[0]
    return uri


def _apt_transport() -> tuple[str, list[pathlib.Path]]:
    """Return the download settings of the host's apt as text, and the files that they name."""
    lines: list[str] = []
    files: list[pathlib.Path] = []
    for line in system.run("apt-config", "dump").splitlines():
        key, _, value = line.partition(" ")
        kind = key.lower().rsplit("::", 1)[-1]
        value = value.strip('";')
        wanted = key.lower().startswith(_INHERITED_SETTINGS)
        if not wanted or not value or kind == "proxy-auto-detect":
            continue
        lines.append(line)
        if value.startswith("/") and pathlib.Path(value).is_file():
            files.append(pathlib.Path(value))
    return "\n".join(lines) + "\n", files
