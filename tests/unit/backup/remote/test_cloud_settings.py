"""The configuration and the environment that rclone gets for the clouds.

These cases must never run rclone: it would contact a real metadata or token service.
"""

from __future__ import annotations

import configparser
import pathlib

import pytest

from backup.remote import process, settings
from backup.remote.error_map import RemoteError
from keeper import systemd_unit
from support.any_record import replace

WEB_IDENTITY = "AWS_ROLE_ARN=arn:x\nAWS_WEB_IDENTITY_TOKEN_FILE=/run/token"
ROLE = "type = s3\nenv_auth = true\n"


def build(options: str, environment: str = "") -> settings.RemoteSettings:
    return settings.from_config("store:bucket", f"[store]\n{options}\n", environment=environment)


def generate(options: str, environment: str = "") -> dict[str, str]:
    """Return the options in the file that rclone 1.60 would read."""
    runner = process.Process(build(options, environment), pathlib.Path("/nonexistent/rclone"))
    runner._version_text = "rclone v1.60.1-DEV"
    parser = configparser.RawConfigParser()
    with runner._prepared([], ()) as (command, _, _):
        parser.read(command[command.index("--config") + 1])
    return dict(parser["store"])


@pytest.mark.parametrize(
    ("options", "environment", "expected"),
    [
        ("env_auth = true", "", {"use_msi": "true"}),
        ("env_auth = true", "AZURE_CLIENT_ID=a", {"use_msi": "true", "msi_client_id": "a"}),
        ("env_auth = true", "AZURE_CLIENT_ID=a\nAZURE_CLIENT_SECRET=b", {}),
        ("env_auth = true\nkey = k", "", {}),
        ("env_auth = false", "", {}),
    ],
)
def test_azure_env_auth_means_managed_identity(options, environment, expected):
    found = generate(f"type = azureblob\naccount = a\n{options}", environment)
    assert {key: value for key, value in found.items() if "msi" in key} == expected


@pytest.mark.parametrize("kind", ["google cloud storage", "gcs"])
def test_google_objects_get_no_acl_unless_asked(kind):
    assert generate(f"type = {kind}")["bucket_policy_only"] == "true"
    assert "bucket_policy_only" not in generate(f"type = {kind}\nobject_acl = private")


@pytest.mark.parametrize(
    "options",
    [
        "endpoint = https://s3.eu-west-1.amazonaws.com/",
        "endpoint = s3.amazonaws.com\nregion = eu-west-1",
    ],
)
def test_web_identity_replaces_aws_endpoint_with_region(options):
    found = generate(ROLE + options, WEB_IDENTITY)
    assert "endpoint" not in found and found["region"] == "eu-west-1"
    assert "endpoint" in generate(ROLE + options)


def test_web_identity_with_vpc_endpoint_is_rejected():
    options = ROLE + "endpoint = https://bucket.vpce-1a.s3.us-east-1.vpce.amazonaws.com"
    with pytest.raises(RemoteError, match="STS"):
        generate(options, WEB_IDENTITY)
    assert "endpoint" in generate(f"{options}\naccess_key_id = a", WEB_IDENTITY)


@pytest.mark.parametrize("more", [(), (("NO_PROXY", "10.0.0.0/8"),)])
def test_metadata_services_bypass_the_proxy(more):
    remote = replace(build(ROLE), proxies=(("HTTP_PROXY", "http://proxy:1"), *more))
    direct = set(process._environment(remote)["NO_PROXY"].split(","))
    assert direct >= {"169.254.169.254", "metadata.google.internal", *dict(more).values()}


@pytest.mark.parametrize(
    ("path", "private"), [("/tmp/token", "no"), ("/var/tmp/a/token", "no"), ("/tmpfs/t", "yes")]
)
def test_keeper_sees_a_token_file_in_tmp(path, private):
    remote = build(ROLE, f"AWS_WEB_IDENTITY_TOKEN_FILE={path}")
    text = systemd_unit.unit_text(pathlib.Path("/unit/charm"), 1 << 30, "/data/backup", remote)
    assert f"PrivateTmp={private}" in text.splitlines()


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('OS_A="two words"', "two words"),
        ("OS_A='pa$$ #word' # note", "pa$$ #word"),
        ("OS_A=plain # note", "plain"),
        ("#!/usr/bin/env bash\r\n  # note\r\nexport OS_A=https://a:1/v3\r\n", "https://a:1/v3"),
        (r'export OS_A="a\"b\$c\d"', r'a"b$c\d'),
        *((f"OS_A={same}", same) for same in ("a#b", "#a", "pa$$word", "it's a\\b==", '"a')),
    ],
)
def test_variable_is_read_as_it_was_meant(text, value):
    assert build("type = swift", text).environment == (("OS_A", value),)


@pytest.mark.parametrize(
    "line",
    [
        "export OS_A=$SECRET",
        'OS_A="$SECRET"',
        'export OS_A="SECRET',
        "read SECRET",
        "OS_A= # SECRET",
    ],
)
def test_unusable_line_is_named_but_not_quoted(line):
    with pytest.raises(RemoteError, match="line 2 ") as caught:
        build("type = swift", f"OS_B=fine\n{line}")
    assert "SECRET" not in str(caught.value)


@pytest.mark.parametrize(
    "text",
    [
        "OS_A=1 AWS_B=2",
        "export OS_A='1'\t AWS_B=\"2\" # OS_C=3",
        "export OS_A=1; export AWS_B=2",
        "OS_A=1, AWS_B=2 # OS_C=3",
        "\ufeffOS_A=1\r\n\ufeff# note\r\nAWS_B=2",
    ],
)
def test_two_variables_stay_separate(text):
    assert build("type = swift", text).environment == (("OS_A", "1"), ("AWS_B", "2"))


@pytest.mark.parametrize("value", ["two words=1", "pass WORD==", "'a OS_B=2'"])
def test_password_with_space_stays_whole(value):
    assert build("type = swift", f"OS_A={value}").environment == (("OS_A", value.strip("'")),)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        *((text, "OS_A an empty value") for text in ("OS_A=", 'export OS_A=""', "OS_A= OS_B=2")),
        ("OS_A=1 LD_PRELOAD=/x", "NAME starts with"),
        ("export OS_A=1 OS_B=$B", "needs a shell"),
    ],
)
def test_variable_error_names_the_cause(text, cause):
    with pytest.raises(RemoteError, match=cause):
        build("type = swift", text)


def test_configuration_may_have_a_byte_order_mark():
    assert settings.from_config("store:bucket", "\ufeff[store]\ntype = s3\n").type == "s3"
