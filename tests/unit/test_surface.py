"""What the YAML files promise, the sources do, and the documents name nothing else."""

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
    """All string constants of the sources."""
    return {
        node.value
        for path in SOURCES
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    }


TEXTS = texts()


@pytest.mark.parametrize("name", [*ACTIONS, *OPTIONS, *ENDPOINTS, *METADATA["storage"]])
def test_given_a_promise_in_yaml_when_the_sources_are_read_then_they_know_it(name):
    assert name in TEXTS


@pytest.mark.parametrize("name", ACTIONS)
def test_given_an_action_when_declared_then_it_is_closed_and_described(name):
    action = ACTIONS[name]
    assert action["additionalProperties"] is False
    assert action["description"].strip().endswith(".")
    for parameter, schema in action.get("params", {}).items():
        assert parameter in TEXTS
        assert schema["description"].strip().endswith(".")


@pytest.mark.parametrize("name", OPTIONS)
def test_given_an_option_when_declared_then_it_is_typed_and_described(name):
    option = OPTIONS[name]
    assert option["type"] in ("boolean", "int", "secret", "string")
    assert option["description"].strip().endswith(".")
    unset_has_meaning = name in ("authentication", "trust-client-authority")
    assert "default" in option or option["type"] == "secret" or unset_has_meaning


def test_given_an_option_that_takes_a_users_secret_when_deployed_then_juju_has_such_secrets():
    assert "secret" in [option["type"] for option in OPTIONS.values()]
    (assumed,) = METADATA["assumes"]
    since = assumed.removeprefix("juju >= ")
    assert tuple(map(int, since.split("."))) >= (3, 3)
    assert f"Juju {since} or later" in (ROOT / "README.md").read_text()


def test_given_the_documents_when_they_run_an_action_then_it_exists():
    for document in DOCUMENTS:
        found = re.findall(r"juju run etcd/\S+ ([a-z-]+)", document.read_text())
        assert set(found) <= set(ACTIONS), document


def test_given_the_documents_when_they_name_a_make_target_then_it_exists():
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE))
    for document in DOCUMENTS:
        found = re.findall(r"`make ([a-z-]+)", document.read_text())
        assert set(found) <= targets, document


def test_given_the_documents_when_they_link_to_a_file_then_it_exists():
    for document in DOCUMENTS:
        for link in re.findall(r"\]\(([^)#]+)\)", document.read_text()):
            if "://" not in link:
                assert (document.parent / link).exists(), f"{document}: {link}"


def sections(document: pathlib.Path) -> set[str]:
    """What links to a document's headings are called."""
    headings = re.findall(r"^#+ (.+)", document.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings}


def test_given_the_documents_when_they_link_to_a_section_then_it_exists():
    """Who is woken at night follows one link from the README."""
    for document in DOCUMENTS:
        for link, section in re.findall(r"\]\(([^):#]*)#([^)]+)\)", document.read_text()):
            page = document.parent / link if link else document
            assert section in sections(page), f"{document}: {link}#{section}"


def test_given_a_clone_with_machines_when_charmcraft_pulls_then_it_takes_the_charm_alone(tmp_path):
    """Charmcraft copies a local source whole, and fails at the first socket."""
    project, pulled = tmp_path / "project", tmp_path / "pulled"
    for path in (
        "build/home/socket",
        "LICENSE",
        "icon.svg",
        "lib/a",
        "requirements/charm.txt",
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
        "requirements",
        "src",
    ]


def test_given_modules_that_pip_compiled_when_packed_then_no_date_makes_them_stale(tmp_path):
    """Juju unpacks with new dates; bit 0 says that a hash counts, bit 1 that it is checked."""
    site = tmp_path / "venv" / "lib" / "python3.12" / "site-packages"
    modules = {site / "theirs.py": 0b01, tmp_path / "src" / "ours.py": 0b11}
    for path in modules:
        path.parent.mkdir(parents=True)
        path.write_text("x = 1\n")
        path.chmod(0o600)  # as in a clone with a umask of 077
    py_compile.compile(str(site / "theirs.py"))
    script = read("charmcraft.yaml")["parts"]["charm"]["override-build"]
    subprocess.run(
        ["/bin/bash", "-euo", "pipefail", "-c", f"craftctl() {{ :; }}\n{script}"],
        env={"CRAFT_PART_INSTALL": str(tmp_path), "PATH": os.environ["PATH"]},
        cwd=ROOT,
        check=True,
    )
    flags = {path: next(path.parent.glob("__pycache__/*")).read_bytes()[4] for path in modules}
    assert flags == modules
    assert all(path.stat().st_mode & 0o044 == 0o044 for path in modules)
