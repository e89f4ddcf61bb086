"""A real rclone reads rclone-conf as the charm does, and trusts the secret's CA."""

import json
import textwrap

import backup_parts as parts
import pytest

from backup.remote import config_text, rclone, settings
from backup.remote.error_map import Kind, RemoteError
from functional import signing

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
    def build(config: str = RIGHT, name: str = "store", ca: str = s3_server.ca) -> rclone.Remote:
        config = config.replace("PORT", str(s3_server.port)).replace("BUCKET", bucket)
        return rclone.Remote(settings.from_config(f"{name}:{bucket}", config, ca=ca))

    return build


def test_rclone_reads_the_same_values(tmp_path):
    text = (
        '[ a ]\n  type: local\n"b" = `` c`` # d\ne = """f"g""" h\n[i]\nj = "k" ; l\n[a]\nm = =\n'
    )
    sections = config_text.read(text)
    remote = rclone.Remote(settings.RemoteSettings(text, "a:"))
    (tmp_path / "typed.conf").write_text(text)
    assert json.loads(remote._run(["config", "dump"])) == sections
    assert json.loads(remote._run(["config", "dump", "--config", f"{tmp_path}/typed.conf"])) == (
        sections
    )


@pytest.mark.parametrize(
    ("config", "name"),
    [
        ("\ufeff" + textwrap.indent(RIGHT, "  ").replace("\n", " \r\n"), "store"),
        (RIGHT.replace(parts.SECRET, f'"{parts.SECRET}"').replace("access_key_id", "access-key"),
         "store"),
        (RIGHT + "[store.child]\nregion = eu\n", "store.child"),
    ],
    ids=["saved on Windows", "corrected", "inherited"],
)  # fmt: skip
def test_configuration_works(connect, config, name):
    assert connect(config, name).check() == ""


def test_private_ca_is_trusted_only_from_the_secret(connect, s3_server, tmp_path):
    other = signing.Authority(tmp_path, "other").pem.read_text()
    for ca in ("", other):
        with pytest.raises(RemoteError, match="field ca-cert") as caught:
            connect(ca=ca).list()
        assert caught.value.kind is Kind.CA
    saved = "\ufeff" + textwrap.indent(other + s3_server.ca, "  ").replace("\n", " \r\n")
    assert connect(ca=saved).list() == ()


def test_store_that_does_not_list_its_uploads_fails_the_test(connect):
    """Backticks get the bucket past the parser, as a host name that includes it may."""
    remote = connect(RIGHT.replace("https://127.0.0.1:PORT", "`https://127.0.0.1:PORT/BUCKET`"))
    with pytest.raises(RemoteError, match="without a bucket"):
        remote.check()
