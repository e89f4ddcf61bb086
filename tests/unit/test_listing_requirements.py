"""The requirements for a listing on Charmhub that a later change could break unnoticed."""

from __future__ import annotations

import pathlib
import re

import yaml

ROOT = pathlib.Path(__file__).parents[2]


def test_real_juju_workflow_covers_every_endpoint():
    workflow = yaml.safe_load((ROOT / ".github/workflows/juju.yaml").read_text())
    metadata = yaml.safe_load((ROOT / "metadata.yaml").read_text())
    cases = workflow["jobs"]["test"]["strategy"]["matrix"]["case"]
    covered = {name for case in cases for name in case["covers"].split()}
    assert covered >= {*metadata["peers"], *metadata["requires"], *metadata["provides"]}
    for case in cases:
        file, _, test = case["tests"].partition("::")
        source = (ROOT / "tests/integration/charm" / file).read_text()
        assert not test or f"def {test}(" in source
        assert "pytestmark = pytest.mark.minijuju" not in source


def test_real_juju_workflow_runs_the_documented_command():
    jobs = yaml.safe_load((ROOT / ".github/workflows/juju.yaml").read_text())["jobs"]
    for name in ("test", "suites"):
        assert any("make juju-tests" in step.get("run", "") for step in jobs[name]["steps"])


def test_push_to_main_is_released_after_real_juju_tests():
    workflow = yaml.safe_load((ROOT / ".github/workflows/dist.yaml").read_text())
    triggers = workflow[True]  # YAML reads the key `on` as a boolean.
    assert triggers["push"]["branches"] == ["main"]
    assert workflow["jobs"]["juju"]["uses"].endswith("/juju.yaml")
    assert "juju" in workflow["jobs"]["release"]["needs"]


def test_lock_names_only_the_public_index():
    """`uv lock` records the URLs of a configured mirror, which other people cannot reach."""
    hosts = set(re.findall(r"://([^/]+)", (ROOT / "uv.lock").read_text()))
    assert hosts == {"pypi.org", "files.pythonhosted.org"}
