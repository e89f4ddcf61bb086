"""The kube-bench checks pass on the charm's configuration file, and fail on each wrong setting.

Each test runs twice: with kube-bench, if it is installed, and with a model of the few rules that
the checks use. The model shows that the checks fit the file, but not that kube-bench accepts them.
"""

import pathlib
import re
import shutil
import subprocess

import pytest
import yaml

from etcd.server import config as etcd_config

FOLDER = pathlib.Path(__file__).parents[2] / "contrib" / "kube-bench"
CLIENT, PEER = "client-transport-security", "peer-transport-security"
COMPLIANT = {f"2.{number}": "PASS" for number in range(1, 7)} | {"2.7": "WARN"}
RENDERED = etcd_config.render(
    etcd_config.EtcdConfig(
        name="etcd-0",
        data_dir=pathlib.Path("/var/lib/etcd/current/etcd"),
        version=(3, 6, 18),
        listen_client_urls=("https://127.0.0.1:2379",),
        advertise_client_urls=("https://127.0.0.1:2379",),
        listen_peer_urls=("https://127.0.0.1:2380",),
        advertise_peer_urls=("https://127.0.0.1:2380",),
        gateway_tls=etcd_config.tls_files(etcd_config.GATEWAY),
    )
)


def run_program(file: pathlib.Path) -> dict[str, str]:
    """Run the README's command on a configuration file. Return the result of each check."""
    if not shutil.which("kube-bench"):
        pytest.skip("kube-bench is not installed")
    settings = shutil.copytree(FOLDER, file.parent / "checks") / "config.yaml"
    settings.write_text(settings.read_text().replace(str(etcd_config.CONFIG), str(file)))
    (documented,) = re.findall(r"sudo (kube-bench .+)", (FOLDER / "README.md").read_text())
    # Give it no network, because it looks for a Kubernetes API server.
    command = ["unshare", "--net", *documented.split()]
    output = subprocess.check_output(command, cwd=settings.parent, text=True, timeout=300)
    return {check: state for state, check in re.findall(r"\[(\w+)\] (2\.\d) ", output)}


def run_model(file: pathlib.Path) -> dict[str, str]:
    """Return the result of each check, by the rules of kube-bench."""
    text = (FOLDER / "etcd-charm/etcd.yaml").read_text().replace("$etcdconf", str(file))
    (group,) = yaml.safe_load(text)["groups"]
    return {check["id"]: evaluate_check(check) for check in group["checks"]}


def evaluate_check(check: dict) -> str:
    if check.get("type") == "manual":
        return "WARN"
    if subprocess.call(["sh", "-c", check["audit"]]):
        return "FAIL"
    settings = yaml.safe_load(subprocess.check_output(["sh", "-c", check["audit_config"]]))
    results = []
    for item in check["tests"]["test_items"]:
        section, key = item["path"].strip("{.}").split(".")
        value = str(settings[section].get(key, "")).lower()
        if "compare" in item:
            results.append(item["compare"] == {"op": "eq", "value": value})
        else:
            results.append(bool(value) == item["set"])
    return "PASS" if {"and": all, "or": any}[check["tests"]["bin_op"]](results) else "FAIL"


@pytest.fixture(params=[run_model, run_program])
def scan(request):
    return request.param


def test_checks_read_the_file_of_the_charm():
    settings = yaml.safe_load((FOLDER / "config.yaml").read_text())
    assert settings["etcd"]["etcd"]["defaultconf"] == str(etcd_config.CONFIG)


@pytest.mark.slow
def test_rendered_file_passes(scan, tmp_path):
    (file := tmp_path / "etcd.conf.yaml").write_text(RENDERED)
    assert scan(file) == COMPLIANT


@pytest.mark.slow
def test_missing_file_fails_every_automatic_check(scan, tmp_path):
    assert scan(tmp_path / "missing") == dict.fromkeys(COMPLIANT, "FAIL") | {"2.7": "WARN"}


@pytest.mark.slow
@pytest.mark.parametrize("section", [CLIENT, PEER])
@pytest.mark.parametrize(
    ("key", "value", "client_check", "peer_check"),
    [
        ("cert-file", None, "2.1", "2.4"),
        ("key-file", "", "2.1", "2.4"),
        ("client-cert-auth", False, "2.2", "2.5"),
        ("client-cert-auth", None, "2.2", "2.5"),
        ("trusted-ca-file", None, "2.2", "2.5"),
        ("auto-tls", True, "2.3", "2.6"),
    ],
)
def test_wrong_setting_fails_only_its_check(
    scan, tmp_path, section, key, value, client_check, peer_check
):
    settings = yaml.safe_load(RENDERED)
    settings[section][key] = value
    if value is None:
        del settings[section][key]
    (file := tmp_path / "etcd.conf.yaml").write_text(yaml.safe_dump(settings))
    assert scan(file) == COMPLIANT | {client_check if section == CLIENT else peer_check: "FAIL"}
