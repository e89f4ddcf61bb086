"""Every option, parameter and field of relation data has a limit, and errors stay short."""

from __future__ import annotations

import json
import pathlib
import sys

import charm_context
import pytest
import yaml
from ops import testing

import errors
from backup.remote import selection
from backup.remote.selection import RemoteState
from commands import etcd_admin
from commands.framework import parameters, registry
from hook.context.settings import SettingsError
from machine.untrusted import InputError
from relations import certificates, etcd_client_schema, haproxy, s3
from support import strict_options
from tls.certificate import CertificateError

OPTIONS = yaml.safe_load((pathlib.Path(__file__).parents[2] / "config.yaml").read_text())
TEXT_OPTIONS = [name for name, each in OPTIONS["options"].items() if each["type"] == "string"]
PARAMETERS = [
    (action, name, kind)
    for action in parameters.declarations()
    for name, schema in parameters.schemas(action).items()
    for kind in parameters.types(schema)
]
HUGE = {"string": "x" * 20_000, "array": ["x"] * 10_000, "integer": 2**64, "number": 1e300}
BUCKET = {"access-key": "a", "secret-key": "b", "bucket": "backups"}


def describe_refusal(name: str, text: str) -> str:
    try:
        strict_options.parse({name: text})
    except SettingsError as error:
        return str(error)
    return ""


@pytest.mark.parametrize("name", TEXT_OPTIONS)
def test_long_option_is_refused_before_it_is_parsed(name):
    message = describe_refusal(name, "," * 30_000)
    assert name in message and "30,000 characters" in message and len(message) < 200


@pytest.mark.parametrize("name", TEXT_OPTIONS)
@pytest.mark.parametrize(
    "form", ["{}", "{}=1", "a={}", "--{}-dir=1", "feature-gates={}-dir", "{}:a", "* * * * {}"]
)
def test_error_repeats_no_long_option(name, form):
    message = describe_refusal(name, form.format("q" * 4000))
    assert "q" * 100 not in message and len(message) < 600


@pytest.mark.parametrize("word", ["a{} ", "--a{}-dir=1 ", "a{}=-1 ", "!{}=1 ", "a{}: [1]\n"])
def test_error_names_only_a_few_extra_settings(word):
    text = "".join(word.format(number) for number in range(1000))
    assert 0 < len(describe_refusal("extra-settings", text)) < 800


@pytest.mark.parametrize("name", TEXT_OPTIONS)
@pytest.mark.parametrize(
    "pasted",
    [
        "https://root:hunter2@10.0.0.1:2379",
        ":s3,secret_access_key=hunter2:bucket",
        "-----BEGIN EC PRIVATE KEY-----\nhunter2\n-----END EC PRIVATE KEY-----",
        "[store]\ntype = sftp\npass = hunter2",
    ],
)
def test_error_repeats_no_secret_that_was_pasted_into_an_option(name, pasted):
    assert "hunter2" not in describe_refusal(name, pasted)


@pytest.mark.parametrize("form", ["{}", "{}:bucket"])
def test_error_repeats_no_long_remote(form):
    found = selection.choose(selection.OFF, form.format("q" * 4000), "[store]\ntype = local\n")
    assert found.state is RemoteState.INVALID and "q" * 100 not in found.message


@pytest.mark.parametrize(("action", "name", "kind"), [p for p in PARAMETERS if p[2] in HUGE])
def test_huge_parameter_is_refused(action, name, kind):
    with pytest.raises(parameters.ParameterError, match=f"{name} is too l") as caught:
        parameters.read(parameters.schemas(action), {name: HUGE[kind]})
    assert len(str(caught.value)) < 200


def test_failed_action_repeats_no_long_parameter(monkeypatch):
    def fail(_, backup_id, **__):
        raise errors.BackupError(f"There is no backup {backup_id!r}. Run list-backups")

    charm_context.fake_action(monkeypatch, fail)
    monkeypatch.setattr(registry, "check_mode", lambda *_: None)
    context = charm_context.context()
    event = context.on.action("delete-backup", params={"backup-id": "a b\n" * 1000})
    with pytest.raises(testing.ActionFailed, match=r"Run list-backups$") as caught:
        context.run(event, testing.State())
    assert len(caught.value.message) < 200


@pytest.mark.parametrize(
    "words", [["{}"], ["member", "remove", "{}"], ["history", "--count={}"], ["health", "{}"]]
)
def test_etcd_admin_repeats_no_long_argument(capsys, words):
    with pytest.raises(SystemExit) as caught:
        sys.exit(etcd_admin.main([word.format("q" * 5000) for word in words]))
    printed = capsys.readouterr().err
    assert caught.value.code and printed and "q" * 100 not in printed


@pytest.mark.parametrize("key", [*BUCKET, "endpoint", "region", "path", "attributes"])
def test_long_s3_field_is_refused(key):
    """Ignoring it could send backups to another place, or without their encryption."""
    found = s3.read(BUCKET | {key: "q" * 20_000}, "s3")
    assert found.state is RemoteState.INVALID
    assert f"{key} is too long" in found.message and "qq" not in found.message


@pytest.mark.parametrize("key", ["ca", "chain"])
def test_long_ca_field_is_refused_instead_of_cut_short(key):
    with pytest.raises(CertificateError, match=f"{key} is too long"):
        certificates._ca_bundle({key: "q" * 300_000})


def test_long_list_of_load_balancers_is_ignored():
    bag = {"endpoints": json.dumps([f"lb{number}:2379" for number in range(10_000)])}
    assert haproxy._read_strings(bag, "endpoints") == ()


@pytest.mark.parametrize("key", ["prefix", "secret-mtls", "mtls-cert", "requested-secrets"])
def test_long_client_field_is_refused(key):
    with pytest.raises(InputError, match=f"{key} is too long"):
        etcd_client_schema.parse_requests({"prefix": "/a/", key: "q" * 300_000})
