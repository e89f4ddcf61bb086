"""Host checks, the image builder, and other parts of `machines` that need no real machine."""

import concurrent.futures
import dataclasses
import errno
import ipaddress
import os
import pathlib
import threading
import time

import pytest

from minijuju.agent import hookcontext
from minijuju.machines import (
    build_root,
    image,
    image_builder,
    image_recipe,
    inside,
    juju_files,
    package_sources,
    system,
)
from minijuju.machines.container import network


@pytest.fixture
def debian(monkeypatch: pytest.MonkeyPatch) -> None:
    """Pretend to run as root on a supported host."""
    monkeypatch.setattr(system, "os_release", lambda: {"ID": "debian", "VERSION_ID": "12"})
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(system, "check_host", lambda: None)


def test_unprivileged_container_is_refused(tmp_path, monkeypatch) -> None:
    system.write(tmp_path, "unshare", "#!/bin/sh\nexit 1\n", 0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(system.Unsupported, match="container"):
        system.check_host()


@pytest.mark.usefixtures("debian")
def test_error_names_unsupported_distribution(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(system, "os_release", lambda: {"ID": "fedora", "PRETTY_NAME": "Fedora 41"})
    with pytest.raises(system.Unsupported, match="this is Fedora 41") as caught:
        system.require()
    assert "\n" not in str(caught.value)


@pytest.mark.usefixtures("debian")
def test_non_root_user_is_told_to_use_sudo(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(system.Unsupported, match="sudo"):
        system.require()


@pytest.mark.usefixtures("debian")
def test_error_for_missing_tool_names_its_package(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(system.TOOLS, "no-such-tool", "no-such-package")
    with pytest.raises(system.Unsupported, match=r"apt-get install .*no-such-package"):
        system.require(install=False)


def test_image_digest_changes_with_the_recipe() -> None:
    first = image_recipe.Recipe("debian", "trixie", "amd64", ("a",), ("b",))
    assert first.digest == dataclasses.replace(first).digest
    others = [
        dataclasses.replace(first, suite="bookworm"),
        dataclasses.replace(first, packages=("a", "c")),
        dataclasses.replace(first, repository=()),
        dataclasses.replace(first, schema=first.schema + 1),
    ]
    assert len({one.digest for one in (first, *others)}) == 5


def test_recipe_includes_project_packages(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "run", lambda *_argv, **_options: "amd64\n")
    monkeypatch.setenv("MINIJUJU_SUITE", "bookworm")
    table = '[tool.minijuju]\nimage-packages = ["jq"]\nrepository-packages = ["z", "a"]\n'
    (tmp_path / "pyproject.toml").write_text(table)
    recipe = image_recipe.read(tmp_path)
    assert (recipe.suite, recipe.packages, recipe.repository) == ("bookworm", ("jq",), ("a", "z"))


def test_controller_uses_the_image_of_the_last_project(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(system, "run", lambda *_argv, **_options: "amd64\n")
    monkeypatch.setattr(image, "ensure", lambda recipe, **_options: recipe)
    home, project = tmp_path / "home", tmp_path / "project"
    project.mkdir()
    (project / "pyproject.toml").write_text('[tool.minijuju]\nrepository-packages = ["jq"]\n')
    repositories = []
    for folder in ("/", project, "/"):
        monkeypatch.chdir(folder)
        image.select(home)
        monkeypatch.chdir("/")  # The controller's working directory is `/`.
        repositories.append(tuple(image.ensure_selected(home).repository))
    assert repositories == [image_recipe.DEFAULT_REPOSITORY, ("jq",), ("jq",)]


def test_networks_of_two_controller_homes_do_not_collide(
    tmp_path: pathlib.Path,
) -> None:
    one, other = (network.Network(tmp_path / home / "network") for home in "ab")
    assert one.bridge != other.bridge
    assert one.ipv6 != other.ipv6
    assert len(one.bridge) <= 15


def test_ipv4_and_ipv6_addresses_correspond(
    tmp_path: pathlib.Path,
) -> None:
    (tmp_path / "network.json").write_text('{"index": 3, "ipv6": true}')
    one = network.Network(tmp_path)
    assert one.ipv4 == ipaddress.IPv4Network("198.18.12.0/22")
    assert str(one.gateway) == "198.18.12.1"
    assert str(one.address(0)) == "198.18.12.10"
    assert one.ipv6 is not None
    assert one.address6(one.address(0)) == one.ipv6[10]
    assert len({one.address(number) for number in range(1000)}) == 1000
    with pytest.raises(system.Error):
        one.address(1014)


@pytest.mark.usefixtures("debian")
def test_second_image_build_waits_for_the_first(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MINIJUJU_CACHE", str(tmp_path))
    monkeypatch.setattr(system, "require", lambda: None)
    wanted = image_recipe.Recipe("debian", "trixie", "amd64")
    root = image_recipe.path(wanted)
    output: list[str] = []
    waiting = threading.Event()

    def record_progress(text: str) -> None:
        output.append(text)
        waiting.set()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        with system.locked(root.parent.with_suffix(".lock")):
            answer = pool.submit(image.ensure, wanted, progress=record_progress)
            assert waiting.wait(10)
            root.mkdir(parents=True)
        assert answer.result(10) == root
    assert output == ["Waiting for another process that is building the same machine image"]


def test_image_is_readable_despite_umask(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
) -> None:
    monkeypatch.setattr(image_builder._Builder, "bootstrap", lambda self: _unpack(self._root))
    for step in ("fill_repository", "configure"):
        monkeypatch.setattr(image_builder._Builder, step, lambda _: None)
    before = os.umask(0o077)
    try:
        recipe = image_recipe.Recipe("debian", "trixie", "amd64")
        image_builder.build(recipe, tmp_path / "image", lambda _: None)
        after = os.umask(0o077)
    finally:
        os.umask(before)
    assert after == 0o077
    for folder in ("", "etc", "etc/dpkg"):
        assert (tmp_path / "image" / "root" / folder).stat().st_mode & 0o777 == 0o755


def _unpack(root: pathlib.Path) -> None:
    system.write(root, "etc/dpkg/dpkg.cfg", "")


def test_failed_build_leaves_only_its_log(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
) -> None:
    def full(self: image_builder._Builder) -> None:
        _unpack(self._root)
        self._log.write_text("all that it said\n")
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(image_builder._Builder, "bootstrap", full)
    with pytest.raises(system.Error, match="No space left on device"):
        recipe = image_recipe.Recipe("debian", "trixie", "amd64")
        image_builder.build(recipe, tmp_path / "image", lambda _: None)
    assert [path.name for path in tmp_path.iterdir()] == ["image.log"]
    assert (tmp_path / "image.log").read_text() == "all that it said\n"


UBUNTU = """\
Packages http://ppa/ubuntu/ noble noble main LP-PPA-deadsnakes
Packages http://esm/apps/ubuntu/ noble noble-apps-security main UbuntuESMApps
Packages http://mirror/ubuntu/ noble noble main Ubuntu
Packages http://mirror/ubuntu/ noble noble-updates main Ubuntu
Translations http://mirror/ubuntu/ noble noble main Ubuntu
"""
DEBIAN = """\
Packages http://other/ bookworm bookworm main Some Body
Packages http://mirror/debian/ bookworm stable main Debian
Packages http://mirror/debian/ bookworm-updates bookworm-updates main Debian
"""


@pytest.mark.parametrize(
    ("host", "suite", "output", "found"),
    [
        (
            "noble",
            "noble",
            UBUNTU,
            ["http://mirror/ubuntu/ noble", "http://mirror/ubuntu/ noble-updates"],
        ),
        (
            "bookworm",
            "trixie",
            DEBIAN,
            ["http://mirror/debian/ trixie", "http://mirror/debian/ trixie-updates"],
        ),
        ("noble", "noble", "Packages http://copy/ noble noble main Ours", ["http://copy/ noble"]),
        (
            "bookworm",
            "trixie",
            "Packages http://copy/ bookworm bookworm main Ours\n"
            "Packages http://security/ bookworm-security bookworm-security main Debian\n",
            ["http://copy/ trixie", "http://security/ trixie-security"],
        ),
        (
            "noble",
            "noble",
            "Packages http://copy/ $(CODENAME) noble main $(ORIGIN)",
            ["http://copy/ noble"],
        ),
    ],
)
def test_third_party_apt_sources_are_ignored(
    host: str, suite: str, output: str, found: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "os_release", lambda: {"VERSION_CODENAME": host})
    monkeypatch.setattr(system, "run", lambda *_, **__: output)
    distribution = "ubuntu" if host == "noble" else "debian"
    sources = package_sources.for_image(image_recipe.Recipe(distribution, suite, "amd64"))
    assert [f"{source.uri} {source.suite}" for source in sources] == found


def test_build_unmounts_disks_with_escaped_paths(
    tmp_path: pathlib.Path,
) -> None:
    mounts = tmp_path / "mounts"
    mounts.write_text(
        "overlay / overlay rw 0 0\n"
        r"minijuju /srv/etcd\0402/100%\134n/root overlay rw 0 0"
        "\n"
    )
    script = build_root.UNMOUNT_MACHINES.replace("/proc/self/mounts", str(mounts))
    output = system.run("sh", "-ec", f'umount() {{ printf "%s\\n" "$2"; }}\n{script}')
    assert output.splitlines() == [r"/srv/etcd 2/100%\n/root", r"/srv/etcd 2/100%\n/disk"]


def test_mountpoint_decodes_non_ascii_paths() -> None:
    line = r"553 468 0:106 / /home/jürgen/etcd\0402/root rw - overlay minijuju rw"
    assert inside._mountpoint(line) == "/home/jürgen/etcd 2/root"


def test_lock_survives_removal_of_its_file(
    tmp_path: pathlib.Path,
) -> None:
    path = tmp_path / "lock"
    with concurrent.futures.ThreadPoolExecutor() as pool:

        def wait() -> bool:
            with system.locked(path):
                return path.exists()

        with system.locked(path):
            answer = pool.submit(wait)
            time.sleep(0.1)
            path.unlink()
        assert answer.result(10)


def test_command_error_includes_output(
    tmp_path: pathlib.Path,
) -> None:
    with pytest.raises(system.CommandError, match="sh exited with code 3: no luck"):
        system.run("sh", "-c", "echo no luck >&2; exit 3")
    assert system.run("sh", "-c", "exit 3", accept=(3,)) == ""
    with pytest.raises(system.CommandError, match="not installed"):
        system.run("no-such-command")
    with pytest.raises(system.CommandError, match=r"timed out after 0\.1 s"):
        system.run("sleep", "5", timeout=0.1)
    log = tmp_path / "log"
    with pytest.raises(system.CommandError, match="seen"):
        system.run("sh", "-c", "echo seen; exit 1", log=log)
    assert log.read_text() == "seen\n"


def test_command_without_permission_is_a_command_error(tmp_path: pathlib.Path) -> None:
    (tmp_path / "tool").write_text("")
    with pytest.raises(system.CommandError, match="may not be run"):
        system.run("tool", env={"PATH": str(tmp_path)})


def test_removing_unit_deletes_only_its_own_directories(
    tmp_path: pathlib.Path,
) -> None:
    places = [
        tmp_path / each.lstrip("/") for each in (hookcontext.AGENTS_DIR, hookcontext.TOOLS_DIR)
    ]
    for folder in places:
        for name in ("unit-etcd-0", "unit-other-3", "machine-0"):
            (folder / name / "charm").mkdir(parents=True)
    data = tmp_path / "var/lib/etcd/current"
    data.mkdir(parents=True)
    juju_files.remove_other_units(tmp_path, {"unit-other-3"})
    for folder in places:
        assert {p.name for p in folder.iterdir()} == {"unit-other-3", "machine-0"}
    assert data.is_dir()


def test_failed_directory_removal_raises(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine's thread retries after an error, but otherwise only when something changes."""
    (tmp_path / hookcontext.AGENTS_DIR.lstrip("/") / "unit-etcd-0").mkdir(parents=True)
    (tmp_path / "rm").write_text("#!/bin/sh\necho Directory not empty >&2\nexit 1\n")
    (tmp_path / "rm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(system.CommandError, match="not empty"):
        juju_files.remove_other_units(tmp_path, set())
