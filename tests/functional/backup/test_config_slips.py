"""A real rclone confirms which slips in rclone-conf work, and which it rejects."""

from __future__ import annotations

import backup_parts as parts
import pytest

from backup.remote import rclone, settings
from backup.remote.error_map import RemoteError
from support.any_record import replace

RIGHT = f"""\
[store]
type = s3
provider = Other
access_key_id = {parts.ACCESS}
secret_access_key = {parts.SECRET}
endpoint = https://127.0.0.1:PORT
"""

pytestmark = pytest.mark.usefixtures("rclone_build")


@pytest.fixture
def connect(s3_server, bucket):
    """Return a function that gives the remote as typed, and as the charm reads it."""

    def build(config: str, name: str = "store") -> tuple[rclone.Remote, rclone.Remote]:
        config = config.replace("PORT", str(s3_server.port))
        as_typed = settings.RemoteSettings(config, f"{name}:{bucket}", ca=s3_server.ca)
        read = replace(settings.from_config(as_typed.path, config), ca=s3_server.ca)
        return rclone.Remote(as_typed), rclone.Remote(read)

    return build


@pytest.mark.parametrize(
    ("config", "name"),
    [
        (RIGHT + "aws_region = eu\naws_session_token = OLD\n", "store"),
        (RIGHT.replace("type = s3", '"type" = `s3` # the backend'), "store"),
        (RIGHT.replace("access_key_id", '"access_key_id"'), "store"),
        (RIGHT + "remote = old:\n[old]\nregion = eu\n", "store"),
        (RIGHT + "[store.child]\nendpoint = https://127.0.0.1:PORT\n", "store.child"),
    ],
    ids=["ignored names", "quoted type", "quoted name", "ignored wrapping", "inherited type"],
)
def test_configuration_that_works_is_used_as_typed(connect, config, name):
    as_typed, read = connect(config, name)
    assert as_typed.check() == ""
    assert read.settings == as_typed.settings


@pytest.mark.parametrize(
    ("right", "typed"),
    [("= s3", '= "s3"'), ("= s3", "= S3"), ("secret_access_key", "aws_secret_access_key")],
)
def test_configuration_that_is_corrected_did_not_work(connect, right, typed):
    as_typed, read = connect(RIGHT.replace(right, typed))
    with pytest.raises(RemoteError):
        as_typed.put_bytes("probe", b"x")
    assert read.check() == ""


def test_error_of_the_store_names_the_slip(connect):
    _, read = connect(RIGHT.replace(parts.SECRET, f'"{parts.SECRET}"'))
    with pytest.raises(RemoteError, match="value of secret_access_key") as caught:
        read.check()
    assert parts.SECRET not in str(caught.value)
