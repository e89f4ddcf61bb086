"""What a user reads where machines cannot run, and the parts that need no machine."""

from __future__ import annotations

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
    network,
    package_sources,
    system,
)


@pytest.fixture
def debian(monkeypatch: pytest.MonkeyPatch) -> None:
    """A supported host, and root."""
    monkeypatch.setattr(system, "os_release", lambda: {"ID": "debian", "VERSION_ID": "12"})
    monkeypatch.setattr(os, "geteuid", lambda: 0)


def test_given_another_distribution_when_required_then_one_sentence_names_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(system, "os_release", lambda: {"ID": "fedora", "PRETTY_NAME": "Fedora 41"})
    with pytest.raises(system.Unsupported, match="this is Fedora 41") as caught:
        system.require()
    assert "\n" not in str(caught.value)


@pytest.mark.usefixtures("debian")
def test_given_no_root_when_required_then_one_sentence_says_sudo(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    with pytest.raises(system.Unsupported, match="sudo"):
        system.require()


@pytest.mark.usefixtures("debian")
def test_given_a_missing_tool_when_it_cannot_be_installed_then_its_package_is_named(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setitem(system.TOOLS, "no-such-tool", "no-such-package")
    with pytest.raises(system.Unsupported, match=r"apt-get install .*no-such-package"):
        system.require(install=False)


def test_given_a_recipe_when_anything_in_it_changes_then_so_does_its_digest() -> None:
    first = image_recipe.Recipe("debian", "trixie", "amd64", ("a",), ("b",))
    assert first.digest == dataclasses.replace(first).digest
    others = [
        dataclasses.replace(first, suite="bookworm"),
        dataclasses.replace(first, packages=("a", "c")),
        dataclasses.replace(first, repository=()),
        dataclasses.replace(first, schema=first.schema + 1),
    ]
    assert len({one.digest for one in (first, *others)}) == 5


def test_given_a_project_when_its_recipe_is_read_then_its_packages_are_in_it(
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
        monkeypatch.chdir("/")  # where the controller runs
        repositories.append(tuple(image.ensure_selected(home).repository))
    assert repositories == [image_recipe.DEFAULT_REPOSITORY, ("jq",), ("jq",)]


def test_given_two_homes_when_networks_are_named_then_no_name_is_shared(
    tmp_path: pathlib.Path,
) -> None:
    one, other = (network.Network(tmp_path / home / "network") for home in "ab")
    assert one.bridge != other.bridge
    assert one.ipv6 != other.ipv6
    assert len(one.bridge) <= 15


def test_given_a_network_when_addresses_are_asked_for_then_they_pair_up(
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
def test_given_another_builder_when_the_image_is_wanted_then_it_waits_and_takes_theirs(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("MINIJUJU_CACHE", str(tmp_path))
    monkeypatch.setattr(system, "require", lambda: None)
    wanted = image_recipe.Recipe("debian", "trixie", "amd64")
    root = image_recipe.path(wanted)
    said: list[str] = []
    waiting = threading.Event()

    def hear(text: str) -> None:
        said.append(text)
        waiting.set()

    with concurrent.futures.ThreadPoolExecutor() as pool:
        with system.locked(root.parent.with_suffix(".lock")):
            answer = pool.submit(image.ensure, wanted, progress=hear)
            assert waiting.wait(10)
            root.mkdir(parents=True)
        assert answer.result(10) == root
    assert said == ["Waiting for another process that builds the same machine image"]


def test_given_a_careful_umask_when_an_image_is_built_then_all_read_its_folders(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
) -> None:
    monkeypatch.setattr(package_sources, "of_image", lambda _: [])
    monkeypatch.setattr(image_builder._Builder, "bootstrap", lambda self: _unpack(self._root))
    for step in ("install", "fill_repository", "configure"):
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


def test_given_a_full_disk_when_an_image_is_built_then_one_sentence_and_nothing_is_left(
    monkeypatch: pytest.MonkeyPatch, tmp_path: pathlib.Path
) -> None:
    def full(self: image_builder._Builder) -> None:
        system.write(self._root, "debootstrap/debootstrap.log", "all that it said\n")
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(package_sources, "of_image", lambda _: [])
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
    ("host", "suite", "told", "found"),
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
def test_given_sources_of_others_when_an_image_is_built_then_from_the_distributions_own(
    host: str, suite: str, told: str, found: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(system, "os_release", lambda: {"VERSION_CODENAME": host})
    monkeypatch.setattr(system, "run", lambda *_, **__: told)
    distribution = "ubuntu" if host == "noble" else "debian"
    sources = package_sources.of_image(image_recipe.Recipe(distribution, suite, "amd64"))
    assert [f"{source.uri} {source.suite}" for source in sources] == found


def test_given_machines_below_any_path_when_an_image_is_built_then_their_disks_are_let_go(
    tmp_path: pathlib.Path,
) -> None:
    mounts = tmp_path / "mounts"
    mounts.write_text(
        "overlay / overlay rw 0 0\n"
        r"minijuju /srv/etcd\0402/100%\134n/root overlay rw 0 0"
        "\n"
    )
    script = build_root.FORGET_MACHINES.replace("/proc/self/mounts", str(mounts))
    said = system.run("sh", "-ec", f'umount() {{ printf "%s\\n" "$2"; }}\n{script}')
    assert said.splitlines() == [r"/srv/etcd 2/100%\n/root", r"/srv/etcd 2/100%\n/disk"]


def test_given_a_path_with_an_accent_when_a_machine_starts_then_it_knows_the_others_disks() -> (
    None
):
    line = r"553 468 0:106 / /home/jürgen/etcd\0402/root rw - overlay minijuju rw"
    assert inside._mountpoint(line) == "/home/jürgen/etcd 2/root"


def test_given_a_lock_that_is_removed_when_another_waits_then_it_locks_the_new_file(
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


def test_given_a_failing_command_when_run_then_the_error_has_its_words(
    tmp_path: pathlib.Path,
) -> None:
    with pytest.raises(system.CommandError, match="sh failed with 3: no luck"):
        system.run("sh", "-c", "echo no luck >&2; exit 3")
    assert system.run("sh", "-c", "exit 3", accept=(3,)) == ""
    with pytest.raises(system.CommandError, match="not installed"):
        system.run("no-such-command")
    with pytest.raises(system.CommandError, match=r"took over 0\.1 s"):
        system.run("sleep", "5", timeout=0.1)
    log = tmp_path / "log"
    with pytest.raises(system.CommandError, match="seen"):
        system.run("sh", "-c", "echo seen; exit 1", log=log)
    assert log.read_text() == "seen\n"


def test_given_a_unit_that_is_gone_when_its_machine_stays_then_only_its_own_directories_go(
    tmp_path: pathlib.Path,
) -> None:
    places = [tmp_path / each.lstrip("/") for each in (hookcontext.AGENTS, hookcontext.TOOLS)]
    for folder in places:
        for name in ("unit-etcd-0", "unit-other-3", "machine-0"):
            (folder / name / "charm").mkdir(parents=True)
    data = tmp_path / "var/lib/etcd/current"
    data.mkdir(parents=True)
    juju_files.recall(tmp_path, {"unit-other-3"})
    for folder in places:
        assert {p.name for p in folder.iterdir()} == {"unit-other-3", "machine-0"}
    assert data.is_dir()


def test_given_a_unit_that_is_gone_when_its_directory_cannot_go_then_that_is_raised(
    tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The machine's thread looks again after an error, and else not before something changes."""
    (tmp_path / hookcontext.AGENTS.lstrip("/") / "unit-etcd-0").mkdir(parents=True)
    (tmp_path / "rm").write_text("#!/bin/sh\necho Directory not empty >&2\nexit 1\n")
    (tmp_path / "rm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(system.CommandError, match="not empty"):
        juju_files.recall(tmp_path, set())
