"""Validation of remote settings, and how they are passed to rclone."""

from __future__ import annotations

import pytest

from backup.remote import error_map, selection
from backup.remote import process as remote_process
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.remote.settings import RemoteSettings, S3Settings
from machine import processes


def s3(**changes) -> S3Settings:
    return S3Settings(**{"bucket": "b", "access_key": "a", "secret_key": "s", **changes})


def test_s3_fields_reach_the_configuration():
    made = remote_settings.from_s3(
        s3(endpoint="https://s3.example/", region="eu", path="/x/y/", uri_style="host")
    )
    assert made.path == "s3:b/x/y"
    for line in ("region = eu", "endpoint = https://s3.example", "force_path_style = false"):
        assert line in made.config.splitlines()
    assert "secret_access_key" not in repr(made)


def test_s3_without_keys_uses_the_environment():
    assert "env_auth = true" in remote_settings.from_s3(s3(access_key="", secret_key="")).config


@pytest.mark.parametrize(
    "changes",
    [{"bucket": ""}, {"uri_style": "dns"}, {"secret_key": "a\nb = c"}, {"region": "\x00"}],
)
def test_invalid_s3_data_is_rejected(changes):
    with pytest.raises(RemoteError) as caught:
        remote_settings.from_s3(s3(**changes))
    assert caught.value.kind is error_map.Kind.CONFIG


@pytest.mark.parametrize(
    ("path", "config"),
    [
        ("", ""),
        ("name", "[name]\ntype = local\n"),
        ("other:x", "[name]\ntype = local\n"),
        (":s3,secret=x:b", ""),
        ("name,secret=x:b", "[name]\ntype = s3\n"),
        ("name:x", "nonsense"),
        ("name:x", ""),
        ("name:a\nb", "[name]\ntype = local\n"),
        ("name:x", "# Encrypted rclone configuration File\n\nRCLONE_ENCRYPT_V0:\nabc"),
    ],
)
def test_invalid_configuration_is_rejected(path, config):
    with pytest.raises(RemoteError) as caught:
        remote_settings.from_config(path, config)
    assert caught.value.kind is error_map.Kind.CONFIG


@pytest.mark.parametrize(
    ("path", "words"),
    [
        ("s3:", "s3:BUCKET"),
        ("s3:/", "s3:BUCKET"),
        ("s3:s3://", "s3:BUCKET"),
    ],
)
def test_path_without_bucket_gets_suggested_correction(path, words):
    with pytest.raises(RemoteError, match=words):
        remote_settings.from_config(path, "[s3]\ntype = s3\n")
    assert remote_settings.from_config("s3:backups/deep/", "[s3]\ntype = s3\n").path


def test_encryption_reaches_the_configuration():
    asked = remote_settings.from_s3(s3(encryption="aws:kms", kms_key="arn:aws:kms:eu:1:key/a"))
    assert "server_side_encryption = aws:kms" in asked.config.splitlines()
    assert "sse_kms_key_id = arn:aws:kms:eu:1:key/a" in asked.config.splitlines()
    instead = remote_settings.with_encryption(asked, "AES256")
    assert "server_side_encryption = AES256" in instead.config.splitlines()
    assert "kms" not in instead.config
    assert "server_side_encryption" not in remote_settings.from_s3(s3()).config


@pytest.mark.parametrize(
    ("encryption", "key"), [("rot13", ""), ("", "a"), ("AES256", "a"), ("aws:kms", "a\nb = c")]
)
def test_unknown_encryption_is_rejected(encryption, key):
    assert remote_settings.encryption_problem(encryption, key)
    with pytest.raises(RemoteError):
        remote_settings.from_s3(s3(encryption=encryption, kms_key=key))


@pytest.mark.parametrize("bandwidth", ["fast", "1 M", "10M --config x", "-1"])
def test_invalid_bandwidth_is_rejected(bandwidth):
    with pytest.raises(RemoteError, match="bandwidth"):
        RemoteSettings("", "/backups", bandwidth=bandwidth)


def test_settings_round_trip_and_fingerprint():
    made = remote_settings.from_config("/backups", "[x]\ntype = local\n", "AWS_A=b")
    assert RemoteSettings.from_json(made.to_json()) == made
    other = remote_settings.from_config("/backups", "[x]\ntype = local\n", "AWS_A=c")
    assert made.fingerprint != other.fingerprint
    with pytest.raises(RemoteError):
        RemoteSettings.from_json("{}")


def test_credential_variables_are_passed_on():
    config = "[s3]\ntype = s3\nenv_auth = true\n"
    made = remote_settings.from_config(
        "s3:b", config, environment="AWS_ROLE_ARN=arn:x\n\nAWS_WEB_IDENTITY_TOKEN_FILE = /run/t\n"
    )
    assert made.environment == (
        ("AWS_ROLE_ARN", "arn:x"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/run/t"),
    )
    assert RemoteSettings.from_json(made.to_json()) == made


@pytest.mark.parametrize("line", ["LD_PRELOAD=/x", "AWS_ROLE_ARN", "RCLONE_CONFIG=/x", "aws_x=1"])
def test_other_variables_are_rejected(line):
    with pytest.raises(RemoteError, match="NAME=value"):
        remote_settings.from_config("s3:b", "[s3]\ntype = s3\n", environment=line)


def test_secret_key_is_not_mistaken_for_a_path():
    """rclone would then run as root. One S3 secret key in 64 starts with a slash."""
    related = remote_settings.from_s3(s3(secret_key="/bPxRfi", region="/etc/shadow"))
    config = "[s3]\ntype = s3\naccess_key_id = a\nsecret_access_key = /bPxRfi\n"
    named = remote_settings.from_config("s3:b", config, environment="AWS_SECRET_ACCESS_KEY=/b")
    assert (related.local_files, named.local_files) == ((), ())
    config = "[box]\ntype = sftp\nkey_file = /root/.ssh/id\n"
    named = remote_settings.from_config("box:b", config, environment="AWS_CONFIG_FILE=/root/aws")
    assert named.local_files == ("/root/aws", "/root/.ssh/id")


def test_needed_files_are_those_of_the_remotes_in_use():
    config = (
        "[secret]\ntype = crypt\nremote = both:etcd\npassword = x\n"
        "[both]\ntype = union\nupstreams = a:one b:two:ro\n"
        "[a]\ntype = sftp\nkey_file = /root/a\npath_override = /volume1\n"
        "[b]\ntype = sftp\nkey_file = /root/a\nknown_hosts_file = /root/hosts\n"
        "[unused]\ntype = sftp\nkey_file = /root/unused\n"
    )
    assert remote_settings.from_config("secret:", config).needed_files == (
        "/root/a",
        "/root/hosts",
    )


LOCAL = Choice(selection.RemoteState.READY, RemoteSettings("[a]\ntype = local\n", "a:/x"))
PROXIES = (("HTTPS_PROXY", "http://proxy:3128"), ("NO_PROXY", "10.0.0.0/8"))


def rclones(settings: RemoteSettings) -> dict[str, str]:
    """Return the proxy variables that rclone would get."""
    found = remote_process._environment(settings)
    return {name: value for name, value in found.items() if "PROXY" in name.upper()}


def test_model_proxy_is_stored_with_the_remote():
    for chosen in (
        selection.choose(LOCAL, "", None, proxies=PROXIES),
        selection.choose(selection.OFF, "a:/x", "[a]\ntype = local\n", proxies=PROXIES),
    ):
        assert chosen.settings is not None
        reloaded = RemoteSettings.from_json(chosen.settings.to_json())  # as in the keeper
        assert {k: v.split(",")[0] for k, v in rclones(reloaded).items()} == dict(PROXIES)
        assert "3128" not in repr(reloaded)
    assert selection.choose(selection.OFF, "", None, proxies=PROXIES) == selection.OFF


def test_inherited_proxy_variables_are_ignored(
    monkeypatch: pytest.MonkeyPatch,
):
    for name in processes.PROXIES:
        for each in (name, name.lower(), f"JUJU_CHARM_{name}", f"RCLONE_{name}"):
            monkeypatch.setenv(each, "http://poison:1")
    assert LOCAL.settings is not None
    assert rclones(LOCAL.settings) == {}


def test_juju_proxy_variables_take_precedence(
    monkeypatch: pytest.MonkeyPatch,
):
    for name in processes.PROXIES:
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(f"JUJU_CHARM_{name}", raising=False)
    assert processes.proxies() == ()
    monkeypatch.setenv("HTTP_PROXY", "http://legacy:1")
    monkeypatch.setenv("HTTPS_PROXY", "http://legacy:1")
    monkeypatch.setenv("JUJU_CHARM_HTTPS_PROXY", "http://juju:1")
    monkeypatch.setenv("JUJU_CHARM_NO_PROXY", "a\nb")
    assert processes.proxies() == (
        ("HTTP_PROXY", "http://legacy:1"),
        ("HTTPS_PROXY", "http://juju:1"),
    )


@pytest.mark.parametrize(
    ("endpoint", "provider"),
    [
        ("", "AWS"),
        ("https://s3.eu-west-1.amazonaws.com", "AWS"),
        ("https://storage.googleapis.com", "GCS"),
        ("https://radosgw.internal:7480", "Other"),
    ],
)
def test_s3_provider_is_derived_from_the_endpoint(endpoint, provider):
    made = remote_settings.from_s3(s3(endpoint=endpoint))
    assert f"provider = {provider}" in made.config.splitlines()
