"""Slips in the field rclone-conf are corrected if it cannot work as typed, or else named."""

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
SAFE = "[safe]\ntype = crypt\nremote = store:bucket\npassword = abc\n"


def read(config: str, path: str = "store:bucket") -> str:
    return settings.from_config(path, config).config


SLIPS = [
    ("= KEY", '= "KEY"'),
    ("= KEY", "= \u201cKEY\u201d"),
    ("= se/cr+et=", "= 'se/cr+et='  # from the console"),
    ("region = eu", "  region = eu ; Ireland"),
    ("region = eu", "AWS_DEFAULT_REGION=eu"),
    ("endpoint", "endpoint_url"),
]
"""Slips with which rclone still sends requests, so that some store may accept them."""


@pytest.mark.parametrize(
    ("right", "typed"),
    [
        ("type = s3", 'Type = "s3"'),
        ("type = s3", "type: S3"),
        ("\n", "\r"),
        ("https://s3.example", '"https://s3.example"'),
        ("access_key_id = KEY", 'export AWS_ACCESS_KEY_ID="KEY"'),
        ("access_key_id", "aws_access_key_id"),
        ("access_key_id", "access-key"),
        ("secret_access_key", "aws_secret_access_key"),
        ("secret_access_key", "secret_key"),
    ],
)
def test_slip_that_rclone_rejects_is_corrected(right: str, typed: str):
    assert read(RIGHT.replace(right, typed)) == RIGHT


@pytest.mark.parametrize(("right", "typed"), SLIPS)
def test_other_slips_are_corrected_along_with_it(right: str, typed: str):
    assert read(RIGHT.replace(right, typed).replace("= s3", '= "s3"')) == RIGHT


@pytest.mark.parametrize(
    ("config", "named"),
    [
        (RIGHT.replace("= KEY", '= "KEY"'), "value of access_key_id"),
        (RIGHT.replace("se/cr+et=", "'se/cr+et='"), "value of secret_access_key"),
        (RIGHT.replace("= eu", "= eu ; Ireland"), "value of region"),
        (RIGHT.replace("region", "aws_region"), "aws_region. Write region"),
        (RIGHT.replace("endpoint", "endpoint_url"), "endpoint_url. Write endpoint"),
        (RIGHT.replace("endpoint", "end_point"), "end_point. Write endpoint"),
        (RIGHT.replace("access_key_id", "aws_access_key_id").replace("secret_", "aws_secret_"),
         "aws_access_key_id. Write access_key_id"),
        ("[store]\ntype = s3\nacces_key_id = OLD\n", "acces_key_id. Write access_key_id"),
        ("[store]\ntype = s3\nENV-AUTH = true\n", "ENV-AUTH. Write env_auth"),
        ("[store]\ntype = azureblob\nsas_url = x\nAccount = old\n", "Account. Write account"),
    ],
)  # fmt: skip
@pytest.mark.parametrize("path", ["store:bucket", "safe:"])
def test_slip_that_may_work_is_kept_and_named(config: str, named: str, path: str):
    """Release 1.2.0 passed these to rclone as they are, and a refresh must not move backups."""
    config += SAFE
    found = settings.from_config(path, config)
    assert found == settings.RemoteSettings(config, path)
    assert named in found.slip
    assert "se/cr+et" not in found.slip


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
        RIGHT.replace("\n", "\n  "),
        RIGHT.replace("type = ", "type: "),
        RIGHT.replace("type = s3", '"type" = s3'),
        RIGHT.replace("type = s3", "type = `s3` # the backend"),
        RIGHT.replace("= KEY", '= `"KEY"`'),
        RIGHT.replace("access_key_id", '"access_key_id"'),
        RIGHT + "[unused]\nType = 'S3'\n",
        "[store]\ntype = s3\nenv_auth = true\naccess_key_id = OLD\n",
        '[store]\ntype = swift\nkey = "in quotes"\nendpoint_url = x\n',
    ],
)
def test_configuration_without_a_slip_is_unchanged(config: str):
    found = settings.from_config("store:bucket", config)
    assert (found.config, found.slip) == (config, "")


@pytest.mark.parametrize(
    ("config", "path"),
    [
        (RIGHT + "[store.eu]\nregion = eu\n", "store.eu:bucket"),
        (RIGHT + "remote = old:\n[old]\nendpoint_url = x\n", "store:bucket"),
        (RIGHT + "# was\rendpoint = https://old.example\n", "store:bucket"),
        (RIGHT.replace("type", "Type"), "/srv/backups"),
    ],
    ids=["inherited type", "ignored wrapping", "carriage return in a comment", "local folder"],
)
def test_rare_configuration_that_works_is_unchanged(config: str, path: str):
    assert read(config, path) == config


@pytest.mark.parametrize(
    ("right", "typed", "named"),
    [
        ("type = s3\n", "", "no type"),
        ("access_key_id", "acces_key_id", "acces_key_id. Write access_key_id"),
        ("secret_access_key", "password", "no secret_access_key"),
        ("[store]", "[default]", r"It has \[default\], \[safe\]"),
    ],
)
def test_uncertain_slip_is_named(right: str, typed: str, named: str):
    config = RIGHT.replace(right, typed) + SAFE
    for path in ("store:bucket", "safe:")[: 1 if "[" in right else 2]:
        with pytest.raises(RemoteError, match=named) as caught:
            read(config, path)
        assert "se/cr+et" not in str(caught.value)


def test_correction_never_changes_the_key_of_a_crypt_remote():
    """rclone ignores `PASSWORD2`, so existing backups were encrypted without it."""
    safe = RIGHT + "[safe]\ntype = crypt\nremote = store:bucket\n{}\nPASSWORD2 = salt\n"
    assert read(safe.format('PASSWORD = "abc"'), "safe:") == safe.format("password = abc")


def test_request_for_a_cloud_role_is_read_in_any_spelling():
    assert read("[store]\ntype = S3\nENV-AUTH = true\n").endswith("\nenv_auth = true\n")
