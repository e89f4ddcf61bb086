"""The charm's YAML files agree with the sources and the docs, and charmcraft packs them."""

from __future__ import annotations

import ast
import os
import pathlib
import py_compile
import re
import subprocess

import pytest
import yaml

ROOT = pathlib.Path(__file__).parents[2]
SOURCES = sorted((ROOT / "src").rglob("*.py"))


def read(name: str) -> dict:
    return yaml.safe_load((ROOT / name).read_text())


ACTIONS = read("actions.yaml")
OPTIONS = read("config.yaml")["options"]
METADATA = read("metadata.yaml")
DOCUMENTS = sorted((*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")))
ENDPOINTS = [name for role in ("peers", "requires", "provides") for name in METADATA[role]]


def texts() -> set[str]:
    """Return all string constants of the sources."""
    return {
        node.value
        for path in SOURCES
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }


TEXTS = texts()


@pytest.mark.parametrize("name", [*OPTIONS, *ENDPOINTS, *METADATA["storage"]])
def test_declared_name_appears_in_the_sources(name):
    assert name in TEXTS


@pytest.mark.parametrize("name", ACTIONS)
def test_action_has_strict_schema_and_description(name):
    action = ACTIONS[name]
    assert action["additionalProperties"] is False
    assert action["description"].strip().endswith(".") and len(action["description"]) <= 70
    for schema in action.get("params", {}).values():
        assert schema["description"].strip().endswith(".")


@pytest.mark.parametrize("name", OPTIONS)
def test_option_is_typed_and_described(name):
    option = OPTIONS[name]
    assert option["type"] in ("boolean", "int", "secret", "string")
    assert option["description"].strip().endswith(".")
    unset_has_meaning = name in ("authentication", "lease-checkpoints", "trust-client-authority")
    assert "default" in option or option["type"] == "secret" or unset_has_meaning


def test_assumed_juju_supports_user_secrets():
    assert "secret" in [option["type"] for option in OPTIONS.values()]
    (assumed,) = METADATA["assumes"]
    since = assumed.removeprefix("juju >= ")
    assert tuple(map(int, since.split("."))) >= (3, 3)
    assert f"Juju {since} or later" in (ROOT / "README.md").read_text()


def test_documented_actions_exist():
    for document in DOCUMENTS:
        found = re.findall(r"juju run etcd/\S+ ([a-z-]+)", document.read_text())
        assert set(found) <= set(ACTIONS), document


def test_documented_make_targets_exist():
    targets = set(re.findall(r"^([a-z0-9-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    for document in DOCUMENTS:
        found = re.findall(r"`make ([a-z0-9-]+)", document.read_text())
        assert set(found) <= targets, document


def test_linked_files_exist():
    for document in DOCUMENTS:
        for link in re.findall(r"\]\(([^)#]+)\)", document.read_text()):
            if "://" not in link:
                assert (document.parent / link).exists(), f"{document}: {link}"


def sections(document: pathlib.Path) -> set[str]:
    """Return the link anchors of a document's headings."""
    headings = re.findall(r"^#+ (.+)", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}


def test_linked_sections_exist():
    for document in DOCUMENTS:
        for link, section in re.findall(r"\]\(([^):#]*)#([^)]+)\)", document.read_text()):
            page = document.parent / link if link else document
            assert section in sections(page), f"{document}: {link}#{section}"


def test_charmcraft_pulls_only_the_charm_files(tmp_path):
    """By default, charmcraft copies the whole clone, and fails at a socket under `build/`."""
    project, pulled = tmp_path / "project", tmp_path / "pulled"
    for path in (
        "build/home/socket",
        "LICENSE",
        "icon.svg",
        "lib/a",
        "pyproject.toml",
        "uv.lock",
        "requirements/etcd/3.6/go.mod",
        "scripts/releases.py",
        "src/charm.py",
    ):
        (project / path).parent.mkdir(parents=True, exist_ok=True)
        (project / path).touch()
    pulled.mkdir()
    script = read("charmcraft.yaml")["parts"]["charm"].get("override-pull", "craftctl default")
    default = 'craftctl() { cp --archive "$CRAFT_PROJECT_DIR"/. "$CRAFT_PART_SRC"; }\n'
    subprocess.run(
        ["/bin/bash", "-euo", "pipefail", "-c", default + script],
        env={"CRAFT_PROJECT_DIR": str(project), "CRAFT_PART_SRC": str(pulled)},
        cwd=pulled,
        check=True,
    )
    assert sorted(path.name for path in pulled.iterdir()) == [
        "LICENSE",
        "icon.svg",
        "lib",
        "pyproject.toml",
        "requirements",
        "scripts",
        "src",
        "uv.lock",
    ]


def test_packed_bytecode_is_hash_based(tmp_path):
    """Juju unpacks files with new modification times, which would invalidate normal bytecode.

    In the flags of a `.pyc` file, bit 0 means hash-based, and bit 1 means that the hash is
    checked.
    """
    site = tmp_path / "venv" / "lib" / "python3.12" / "site-packages"
    modules = {site / "theirs.py": 0b01, tmp_path / "src" / "ours.py": 0b11}
    for path in modules:
        path.parent.mkdir(parents=True)
        path.write_text("x = 1\n")
        path.chmod(0o600)  # as in a clone with a umask of 077
    py_compile.compile(str(site / "theirs.py"))
    script = read("charmcraft.yaml")["parts"]["charm"]["override-build"]
    script = script.partition("craftctl default")[2]  # This test installs no packages.
    (tmp_path / "scripts").mkdir()
    (tmp_path / "scripts" / "releases.py").touch()  # This test builds no etcd.
    (tmp_path / "scripts" / "sbom.py").touch()
    script = script.replace("scripts/", f"{tmp_path}/scripts/")
    subprocess.run(
        ["/bin/bash", "-euo", "pipefail", "-c", script],
        env={
            "CRAFT_PART_INSTALL": str(tmp_path),
            "CRAFT_ARCH_BUILD_FOR": "amd64",
            "PATH": os.environ["PATH"],
        },
        cwd=ROOT,
        check=True,
    )
    flags = {path: next(path.parent.glob("__pycache__/*")).read_bytes()[4] for path in modules}
    assert flags == modules
    assert all(path.stat().st_mode & 0o044 == 0o044 for path in modules)
