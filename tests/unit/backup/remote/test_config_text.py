"""Slips in the field rclone-conf are corrected if their meaning is certain, or else named."""

from __future__ import annotations

import pytest

from backup.remote import settings
from backup.remote.error_map import RemoteError

RIGHT = """\
[store]
type = s3
access_key_id = KEY
secret_access_key = se/cr+et=
endpoint = https://s3.example
region = eu
"""


def read(config: str, path: str = "store:bucket") -> str:
    return settings.from_config(path, config).config


@pytest.mark.parametrize(
    ("right", "typed"),
    [
        ("= KEY", '= "KEY"'),
        ("= KEY", "= \u201cKEY\u201d"),
        ("= se/cr+et=", "= 'se/cr+et='  # from the console"),
        ("type = s3", 'Type = "s3"'),
        ("type = s3", "type: S3"),
        ("\n", "\r"),
        ("region = eu", "  region = eu ; Ireland"),
        ("region = eu", "AWS_DEFAULT_REGION=eu"),
        ("access_key_id = KEY", 'export AWS_ACCESS_KEY_ID="KEY"'),
        ("access_key_id", "aws_access_key_id"),
        ("access_key_id", "access-key"),
        ("secret_access_key", "aws_secret_access_key"),
        ("secret_access_key", "secret_key"),
        ("endpoint", "endpoint_url"),
    ],
)
def test_certain_slip_is_corrected(right: str, typed: str):
    assert read(RIGHT.replace(right, typed)) == RIGHT


@pytest.mark.parametrize(
    "config",
    [
        RIGHT.replace(" = ", "="),
        RIGHT.replace("se/cr+et=", "a #b;c"),
        RIGHT.replace("se/cr+et=", '"""quoted"""'),
        RIGHT + "endpoint_url = https://other.example\nsts_endpoint = https://sts.example\n",
        RIGHT + '\n# comment\n[unused]\nacces_key_id = x\nupstreams = "a b:c"\n',
        "[store]\ntype = s3\nenv_auth = true\naws_access_key_id = OLD\nsts_endpoint = x\n",
        "[store]\ntype = s3\n",
        '[store]\ntype = swift\nkey = "in quotes"\nendpoint_url = x\n',
    ],
)
def test_configuration_that_may_work_is_unchanged(config: str):
    assert read(config) == config


@pytest.mark.parametrize(
    ("right", "typed", "named"),
    [
        ("type = s3\n", "", "no type"),
        ("access_key_id", "acces_key_id", "acces_key_id. Write access_key_id"),
        ("endpoint", "end_point", "end_point. Write endpoint"),
        ("secret_access_key", "password", "no secret_access_key"),
        ("[store]", "[default]", r"It has \[default\], \[safe\]"),
    ],
)
def test_uncertain_slip_is_named(right: str, typed: str, named: str):
    config = RIGHT.replace(right, typed) + "[safe]\ntype = crypt\nremote = store:bucket\n"
    for path in ("store:bucket", "safe:")[: 1 if "[" in right else 2]:
        with pytest.raises(RemoteError, match=named) as caught:
            read(config, path)
        assert "se/cr+et" not in str(caught.value)


def test_correction_never_changes_the_key_of_a_crypt_remote():
    """rclone ignores `PASSWORD2`, so existing backups were encrypted without it."""
    safe = RIGHT + "[safe]\ntype = crypt\nremote = store:bucket\n{}\nPASSWORD2 = salt\n"
    assert read(safe.format('PASSWORD = "abc"'), "safe:") == safe.format("password = abc")


def test_request_for_a_cloud_role_is_read_in_any_spelling():
    assert read("[store]\ntype = s3\nENV-AUTH = true\n").endswith("\nenv_auth = true\n")
