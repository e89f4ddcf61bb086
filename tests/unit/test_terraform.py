"""The Terraform modules: their interface, and that they match the charm's metadata.

The tests that run OpenTofu are skipped if it is not installed. None of them needs a provider.
"""

from __future__ import annotations

import json
import pathlib
import re
import shutil
import subprocess
from typing import Any

import pytest
import yaml

ROOT = pathlib.Path(__file__).parents[2]
CHARM, PRODUCT = ROOT / "terraform", ROOT / "terraform" / "product"
METADATA = yaml.safe_load((ROOT / "metadata.yaml").read_text())
STANDARD_INPUTS = {
    "app_name", "base", "channel", "config", "constraints", "endpoint_bindings", "expose",
    "machines", "model_uuid", "resources", "revision", "storage_directives", "units",
}  # fmt: skip
REQUIRED: dict[pathlib.Path, dict[str, Any]] = {
    CHARM: {"model_uuid": "uuid", "charm_name": "name"},
    PRODUCT: {"model_uuid": "uuid", "etcd": {"charm_name": "name"}, "s3": {"enabled": False}},
}

each_module = pytest.mark.parametrize("module", [CHARM, PRODUCT], ids=["charm", "product"])
needs_tofu = pytest.mark.skipif(not shutil.which("tofu"), reason="OpenTofu is not installed")


def blocks(module: pathlib.Path, kind: str) -> dict[str, str]:
    """Map the name of each top-level block of a kind to its body, in the order of the file."""
    text = "".join(path.read_text() for path in sorted(module.glob("*.tf")))
    return dict(re.findall(rf'^{kind} "(\w+)" {{\n(.*?)^}}', text, re.M | re.S))


def allowed_values(variable: str) -> set[str]:
    """Return the list of strings in the validation of one of the charm module's variables."""
    match = re.search(r'validation.*?(\["[^]]+\])', blocks(CHARM, "variable")[variable], re.S)
    assert match
    return set(json.loads(match[1]))


@each_module
def test_module_has_the_standard_files(module):
    found = {path.name for path in module.iterdir() if path.suffix in (".tf", ".md")}
    assert found == {"main.tf", "variables.tf", "outputs.tf", "terraform.tf", "README.md"}


@each_module
@pytest.mark.parametrize(("kind", "heading"), [("variable", "Inputs"), ("output", "Outputs")])
def test_names_are_sorted_and_documented(module, kind, heading):
    declared = blocks(module, kind)
    section = (module / "README.md").read_text().partition(f"## {heading}")[2].partition("\n#")[0]
    assert list(declared) == sorted(declared) == re.findall(r"^\| `(\w+)`", section, re.M)
    assert all("description" in body for body in declared.values())


@each_module
def test_main_uses_exactly_the_variables(module):
    used = re.findall(r"\bvar\.(\w+)", (module / "main.tf").read_text())
    assert set(used) == set(blocks(module, "variable"))


def test_charm_module_has_the_standard_names():
    assert set(blocks(CHARM, "variable")) == {*STANDARD_INPUTS, "charm_name"}
    assert set(blocks(CHARM, "output")) == {"application", "provides", "requires"}
    assert not blocks(CHARM, "module")


@pytest.mark.parametrize("role", ["provides", "requires"])
def test_outputs_match_the_endpoints(role):
    listed = dict(re.findall(r'^    (\w+) += "(.+)"$', blocks(CHARM, "output")[role], re.M))
    assert listed == {name.replace("-", "_"): name for name in METADATA[role]}


def test_validations_match_the_metadata():
    platforms = yaml.safe_load((ROOT / "charmcraft.yaml").read_text())["platforms"]
    endpoints = {*METADATA["provides"], *METADATA["requires"], *METADATA["peers"]}
    assert allowed_values("endpoint_bindings") == endpoints
    assert allowed_values("resources") == set(METADATA["resources"])
    assert allowed_values("storage_directives") == set(METADATA["storage"])
    assert allowed_values("base") == {name.partition(":")[0] for name in platforms}


def test_product_module_passes_on_every_input():
    passed = re.findall(r"^  (\w+) += .*\bvar\.", blocks(PRODUCT, "module")["etcd"], re.M)
    assert passed == list(blocks(CHARM, "variable"))


def test_product_module_integrates_all_required_endpoints():
    integrated = re.findall(r'"([a-z0-9-]+)" => {', (PRODUCT / "main.tf").read_text())
    assert set(integrated) == {*METADATA["requires"], "cos-agent"}


def test_application_is_guarded_against_destruction():
    assert "prevent_destroy = true" in lifecycle_block()


@each_module
def test_provider_range_includes_releases_for_juju_four(module):
    assert 'version = ">= 1.0, < 3.0"' in (module / "terraform.tf").read_text()


def lifecycle_block() -> str:
    """Return the lifecycle block of the charm module's application."""
    match = re.search(r"^  lifecycle {.*?^  }", (CHARM / "main.tf").read_text(), re.M | re.S)
    assert match
    return match[0]


def tofu(folder: pathlib.Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = ["tofu", *arguments, "-no-color"]
    return subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=60, check=False
    )


def plan_variables(
    module: pathlib.Path, folder: pathlib.Path, values: dict[str, Any]
) -> subprocess.CompletedProcess[str]:
    """Evaluate a module's variables by themselves, because its resources need the provider."""
    shutil.copy(module / "variables.tf", folder)
    (folder / "terraform.tfvars.json").write_text(json.dumps({**REQUIRED[module], **values}))
    return tofu(folder, "plan", "-input=false")


@needs_tofu
def test_modules_parse_and_are_formatted():
    result = tofu(CHARM, "fmt", "-check", "-diff", "-recursive")
    assert result.returncode == 0, result.stdout + result.stderr


@needs_tofu
@pytest.mark.parametrize(
    ("module", "values"),
    [
        (CHARM, {"endpoint_bindings": [{"space": "a"}, {"space": "b", "endpoint": "cluster"}]}),
        (PRODUCT, {"s3": {"config": {"bucket": "backups"}}, "offers": ["db"]}),
    ],
)
def test_valid_inputs_are_accepted(module, values, tmp_path):
    result = plan_variables(module, tmp_path, values)
    assert result.returncode == 0, result.stderr


@needs_tofu
@pytest.mark.parametrize(
    ("module", "values"),
    [
        (CHARM, {"units": 0}),
        (CHARM, {"resources": {"core": "1"}}),
        (CHARM, {"endpoint_bindings": [{"space": "a", "endpoint": "peers"}]}),
        (PRODUCT, {"s3": {}}),
    ],
)
def test_invalid_inputs_are_rejected(module, values, tmp_path):
    assert "Invalid value for variable" in plan_variables(module, tmp_path, values).stderr


@needs_tofu
@pytest.mark.slow
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({"backup_passphrase": {"passphrase": "a long pass phrase"}}, "secret:made"),
        ({"etcd": {"charm_name": "a", "config": {"backup-passphrase": "secret:a"}}}, "secret:a"),
        ({"s3": {"enabled": False}}, '"none"'),
        ({}, "Set backup_passphrase"),
    ],
)
def test_product_module_encrypts_by_default(values, expected, tmp_path):
    """`terraform_data` stands in for the secret, whose provider needs a controller."""
    main = (PRODUCT / "main.tf").read_text()
    secret = re.findall(r'(?ms)^resource "juju_secret" "passphrase" {.*?^}', main)[0]
    secret = re.sub(r"(?m)^  (model_uuid|name) .*", "", secret).replace("  value ", "  input ")
    local = "\n".join(re.findall(r"(?m)^  encrypt\w+ += .*", main))
    config = re.findall(r"config += (merge\(local.*)", main)[0]
    output = f'output "option" {{ value = lookup({config}, "backup-passphrase", "none") }}'
    text = f"{secret}\nlocals {{\n{local}\n}}\n{output}\n".replace("${secret.secret_id}", "made")
    (tmp_path / "main.tf").write_text(text.replace("juju_secret", "terraform_data"))
    result = plan_variables(PRODUCT, tmp_path, {"s3": {"config": {"bucket": "b"}}, **values})
    assert expected in result.stdout + result.stderr


@needs_tofu
@pytest.mark.slow
def test_destruction_guard_blocks_replacement_until_overridden(tmp_path):
    """`terraform_data` stands in for the application, whose provider needs a controller."""
    module = tmp_path / "etcd"
    module.mkdir()
    (module / "main.tf").write_text(
        'variable "base" {}\nresource "terraform_data" "etcd" {\n'
        f"triggers_replace = var.base\n{lifecycle_block()}\n}}\n"
    )
    (tmp_path / "main.tf").write_text(
        'variable "base" {}\nmodule "etcd" {\nsource = "./etcd"\nbase = var.base\n}\n'
    )
    assert tofu(tmp_path, "init").returncode == 0
    assert tofu(tmp_path, "apply", "-auto-approve", "-var=base=old").returncode == 0

    for command, base in (("apply", "new"), ("destroy", "old")):
        result = tofu(tmp_path, command, "-auto-approve", f"-var=base={base}")
        assert "cannot be destroyed" in result.stderr
    assert "terraform_data.etcd" in tofu(tmp_path, "state", "list").stdout

    readme = (CHARM / "README.md").read_text()
    override = re.search(r"`(\w+_override.tf)`.*?```hcl\n(.*?)```", readme, re.S)
    assert override
    (module / override[1]).write_text(override[2].replace("juju_application", "terraform_data"))
    assert tofu(tmp_path, "destroy", "-auto-approve", "-var=base=old").returncode == 0
    assert tofu(tmp_path, "state", "list").stdout == ""
