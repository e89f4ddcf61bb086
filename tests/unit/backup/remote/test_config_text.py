"""Slips in the field rclone-conf are corrected if they have one meaning, or else rejected.

These cases must never run rclone: it would send the requests of several to AWS.
"""

from __future__ import annotations

import json

import pytest

from backup.remote import config_text, settings
from backup.remote.error_map import Kind, RemoteError

RIGHT = """\
[store]
type = s3
access_key_id = KEY
secret_access_key = se/cr+et=
endpoint = https://s3.example
region = eu
"""
SAFE = "[safe]\ntype = crypt\nremote = store:bucket\npassword = abc\n"
ENDPOINT = "endpoint = https://s3.example"


def read(config: str, path: str = "store:bucket") -> str:
    return settings.from_config(path, config).config


def reject(config: str, path: str = "store:bucket", **fields: str) -> str:
    with pytest.raises(RemoteError) as caught:
        settings.from_config(path, config, **fields)
    assert caught.value.kind is Kind.CONFIG
    assert "se/cr+et" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize(
    ("right", "typed"),
    [
        ("[store]", "\ufeff[ store ] # production"),
        ("\n", "\r\n"),
        ("\n", "\r"),
        ("\n", " \t\n\n; note\n  "),
        ("\nregion", "\n\tregion"),
        (" = ", "="),
        (" = ", "\u00a0=\u00a0"),
        ("type = s3", 'Type = "s3"'),
        ("type = s3", "type: S3"),
        ("type = s3", '"type" = `s3` # the backend'),
        ("https://s3.example", '"https://s3.example"'),
        ("= KEY", "= \u201cKEY\u201d"),
        ("= se/cr+et=", "= 'se/cr+et='  # from the console"),
        ("access_key_id = KEY", 'export AWS_ACCESS_KEY_ID="KEY"'),
        ("access_key_id", "access-key"),
        ("secret_access_key", "aws_secret_access_key"),
        ("region = eu", "region = eu ; Ireland"),
        ("region = eu", "AWS_DEFAULT_REGION=eu\nregion = eu"),
    ],
)
def test_file_as_people_save_it_equals_the_clean_one(right: str, typed: str):
    assert read(RIGHT.replace(right, typed)) == RIGHT


@pytest.mark.parametrize(
    ("right", "typed", "named"),
    [
        *(
            ("endpoint", name, "line 5 of rclone-config gives an address")
            for name in ("endpoint_url", "AWS_ENDPOINT_URL", "Endpoint", "endpoitn", "host_base")
        ),
        ("region = eu", "endpoint_url = https://other.example", "line 6"),
        (ENDPOINT, "provider = Minio", "has no endpoint"),
        (ENDPOINT, "provider = Ceph\nendpoint =", "has no endpoint"),
        ("s3.example", "s3.example/bucket", "bucket in the endpoint"),
        ("https://s3.example", "s3.example:9000/bucket/", "bucket in the endpoint"),
        ("s3.example", "bucket.s3.eu-west-1.amazonaws.com", "bucket in the endpoint"),
        ("region = eu", "[store]\nendpoint = https://old.example", "same option as line 5"),
        ("[store]", f"{ENDPOINT}\n[store]", "line 1 of rclone-config belongs to no remote"),
        ("[store]", f"[DEFAULT]\n{ENDPOINT}\n[store]", "belongs to no remote"),
        ("s3.example", "%(region)s.example", "%(NAME)s"),
        ("type = s3\n", "", "no type"),
        ("access_key_id", "acces_key_id", "Write access_key_id"),
        ("secret_access_key", "password", "no secret_access_key"),
    ],
)
@pytest.mark.parametrize("path", ["store:bucket", "safe:", "both:"])
def test_slip_in_the_store_is_rejected(right: str, typed: str, named: str, path: str):
    union = "[both]\ntype = union\nupstreams = /mnt store:bucket:nc\n"
    assert named in reject(RIGHT.replace(right, typed) + SAFE + union, path)


@pytest.mark.parametrize(
    ("right", "typed", "named"),
    [
        ("store:bucket", "store/bucket", "unit's own disk"),
        ("store:bucket", "store", "unit's own disk"),
        ("store:bucket", "s3://bucket", "no section"),
        ("store:bucket", "store:bucket/etcd # production", "comment"),
        ("abc", "abc\nPASSWORD2 = salt", "lower case"),
    ],
)
def test_slip_in_a_crypt_section_is_rejected(right: str, typed: str, named: str):
    assert named in reject(RIGHT + SAFE.replace(right, typed), "safe:")


def test_variable_that_rclone_ignores_is_rejected():
    endpoint = "AWS_ENDPOINT_URL=https://s3.example"
    assert "ignores AWS_ENDPOINT_URL" in reject(RIGHT.replace(ENDPOINT, ""), environment=endpoint)
    assert settings.from_config("store:bucket", RIGHT, environment=endpoint)
    assert "ca-cert" in reject(RIGHT, environment="AWS_CA_BUNDLE=/etc/ca.pem")


def test_relation_with_the_bucket_in_its_endpoint_is_rejected():
    with pytest.raises(RemoteError, match="includes the bucket"):
        settings.from_s3(settings.S3Settings("etcd", "a", "s", "https://s3.example/etcd/"))
    assert settings.from_s3(settings.S3Settings("etcd", "a", "s", "https://etcd/storage/s3"))


@pytest.mark.parametrize(
    "option",
    [
        "key_pem = -----BEGIN EC PRIVATE KEY-----\nPLANTED\nAB==\n-----END EC PRIVATE KEY-----",
        "key_pem = -----BEGIN EC PRIVATE KEY-----\n PLANTED==\n -----END EC PRIVATE KEY-----",
        'service_account_credentials = {\n  "PLANTED": "PLANTED"\n}',
        "pass = wrapped\nPLANTED==",
        "pass = `PLANTED",
    ],
)
def test_secret_on_several_lines_is_rejected_without_quoting_it(option: str):
    message = reject(f"[store]\ntype = sftp\n{option}\n")
    assert message.startswith("line ") and "PLANTED" not in message


def test_missing_section_names_the_others():
    assert "It has [default], [safe]" in reject(RIGHT.replace("[store]", "[default]") + SAFE)


@pytest.mark.parametrize(
    "config",
    [
        RIGHT.replace("se/cr+et=", "a #b;c"),
        RIGHT.replace("s3.example", "s3.example:9000/"),
        RIGHT.replace("s3.example", "s3.eu-west-1.amazonaws.com"),
        RIGHT + "endpoint_url = https://s3.example\nsts_endpoint = https://sts.example\n",
        RIGHT + "use_accelerate_endpoint = true\nlist_url_encode = false\n",
        RIGHT + '\n[unused]\ntype = s3\nendpoint_url = x\nupstreams = "a b:c"\n',
        "[store]\ntype = s3\nprovider = AWS\nenv_auth = true\naccess_key_id = OLD\n",
        '[store]\ntype = swift\nkey = "in quotes"\nendpoint_type = public\n',
        "[store]\ntype = azureblob\nendpoint = http://127.0.0.1:1/account\nsas_url = x\n",
        "[store]\ntype = crypt\nremote = /mnt/backups\npassword = abc\n",
    ],
)
def test_configuration_without_a_slip_is_unchanged(config: str):
    assert read(config) == config


@pytest.mark.parametrize(
    ("name", "value"),
    [("endpoint", "https://example.com/storage/s3"), ("pass", '"a"'), ("pass", " `a` ")],
)
def test_value_in_backticks_is_used_exactly(name: str, value: str):
    found = settings.from_config("store:b", f"[store]\ntype = s3\n{name} = `{value}`\n")
    assert config_text.read(config_text.write(found.sections))["store"][name] == value


def test_stored_settings_open_despite_a_slip():
    """The keeper continues with them while the status asks for a correction."""
    config = RIGHT.replace("endpoint", "End Point")
    stored = settings.RemoteSettings.from_json(json.dumps({"config": config, "path": "store:b"}))
    assert config_text.write(stored.sections) == config


def test_field_without_a_certificate_is_rejected():
    assert "ca-cert" in reject(RIGHT, ca="/home/me/ca.pem")
