"""`etcd-admin endpoints`, which shares its code with the action."""

from __future__ import annotations

import json

import pytest

from commands import etcd_admin
from etcd.admin.endpoint_formats import Endpoints
from hook.lifecycle import admin_command
from hook.lifecycle.admin_command import AdminConfig
from support import state_files

MEMBERS = {"etcd-1": "https://[2001:db8::1]:2379", "etcd-0": "https://10.0.0.10:2379"}
BOTH = "https://10.0.0.10:2379,https://[2001:db8::1]:2379"
STABLE = "https://lb.example.com:443"


@pytest.fixture
def run(monkeypatch, tmp_path, capsys):
    """Return a function that runs the command on a stored configuration."""
    path = tmp_path / "admin.json"
    state_files.redirect(monkeypatch, tmp_path, admin_command.CONFIG_FILE)

    def run(words: str, stable: tuple[str, ...] = (), members=MEMBERS, code: int = 0) -> str:
        path.write_text(AdminConfig((), published=Endpoints(stable, members)).to_json())
        assert etcd_admin.main(["endpoints", *words.split()]) == code
        printed = capsys.readouterr()
        return (printed.err if code else printed.out).rstrip("\n")

    return run


def test_text_format_prefers_the_stable_address(run):
    assert run("") == BOTH
    assert run("", (STABLE,)) == STABLE
    assert run("--members", (STABLE,)) == BOTH


@pytest.mark.parametrize("words", ["--format JSON", "-o json"])
def test_json_format_has_address_and_members(run, words):
    expected = {"endpoints": [STABLE], "stable": True, "members": MEMBERS}
    assert json.loads(run(words, (STABLE,))) == expected


@pytest.mark.parametrize("name", ["shell", "env"])
def test_shell_format_quotes_brackets(run, name):
    assert run(f"--format {name}") == f"export ETCDCTL_ENDPOINTS='{BOTH}'"


def test_kube_apiserver_format_has_all_four_flags(run):
    flags = dict(line.split("=") for line in run("--format kube-apiserver").splitlines())
    assert flags.pop("--etcd-servers") == BOTH
    assert set(flags) == {"--etcd-cafile", "--etcd-certfile", "--etcd-keyfile"}


def test_srv_format_names_each_address(run):
    *records, comment = run("--format srv --domain Example.com.").splitlines()
    assert records == [
        "_etcd-client-ssl._tcp.example.com. 60 IN SRV 0 0 2379 etcd-0.example.com.",
        "_etcd-client-ssl._tcp.example.com. 60 IN SRV 0 0 2379 etcd-1.example.com.",
        "etcd-0.example.com. 60 IN A 10.0.0.10",
        "etcd-1.example.com. 60 IN AAAA 2001:db8::1",
    ]
    assert comment.startswith(";")
    assert "{unit}.example.com" in comment


def test_srv_format_uses_a_host_name_directly(run):
    assert run("--format srv", (STABLE,)) == (
        "_etcd-client-ssl._tcp 60 IN SRV 0 0 443 lb.example.com."
    )


@pytest.mark.parametrize(
    "words",
    [
        "--format yaml", "--domain a.lan", "--format srv --domain 10.0.0.1",
        "--format srv --domain *.lan", "--format srv --domain a,b", "--members status",
    ],
)  # fmt: skip
def test_invalid_arguments_give_one_line_error(run, words):
    assert len(run(words, code=1).splitlines()) == 1


def test_no_members_is_an_error(run):
    assert "juju status" in run("", members={}, code=1)


def test_http_format_follows_the_http_port(run, capsys):
    assert run("--format http", (STABLE,)) == STABLE
    http = ("https://10.0.0.10:2382",)
    admin_command.CONFIG_FILE.write(AdminConfig((), published=Endpoints((STABLE,), MEMBERS, http)))
    for words, expected in (([], STABLE), (["--format=http"], http[0])):
        assert etcd_admin.main(["endpoints", *words]) == 0
        assert capsys.readouterr().out.strip() == expected
