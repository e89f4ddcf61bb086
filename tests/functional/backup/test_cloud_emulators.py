"""The manual's examples for the three clouds, with the units' rclone and servers on loopback.

Each example has a key, so rclone never asks a metadata service.
"""

import base64
import contextlib
import json
import os
import subprocess

import archive_site
import backup_parts as parts
import cloud_emulators
import cloud_parts
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from backup.admin import diff
from backup.remote import rclone, settings
from etcd.client import bulk
from hook.backups.sources import RestoreSources
from support.any_record import replace

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif("CLOUD_EMULATORS" not in os.environ, reason="`make clouds` runs these"),
    pytest.mark.usefixtures("rclone_build"),
    pytest.mark.parametrize("rclone_build", ["debian"], indirect=True),
]


@contextlib.contextmanager
def running(command: list[object], port: int, log, **variables: str):
    with log.open("w") as output:
        process = subprocess.Popen(
            [str(word) for word in command],
            cwd=log.parent,
            env={"PATH": os.environ["PATH"], **variables},
            stdout=output,
            stderr=output,
        )
    try:
        parts.wait_for(port, process)
        yield
    finally:
        parts.end(process)


@pytest.fixture
def aws(s3_server, bucket) -> str:
    keys = {"KEY_ID": parts.ACCESS, "SECRET": parts.SECRET}
    url = f"https://127.0.0.1:{s3_server.port}"
    example = cloud_parts.read_example("s3", url, REGION="us-east-1", **keys)
    # For the provider AWS, rclone would put the bucket into the host name.
    return example.replace("provider = AWS", "provider = Other")


@pytest.fixture
def azure(tmp_path, authority):
    port, pair = parts.port(), authority.issue("azurite")
    key = base64.b64encode(os.urandom(32)).decode()
    command = [cloud_emulators.AZURITE, "--disableTelemetry", "--inMemoryPersistence"]
    command += ["--blobHost", "127.0.0.1", "--blobPort", port]
    command += ["--cert", pair.cert, "--key", pair.key]
    with running(command, port, tmp_path / "server.log", AZURITE_ACCOUNTS=f"127:{key}"):
        # rclone connects to https://ACCOUNT.ENDPOINT, and Azurite wants the account in the path.
        yield cloud_parts.read_example("azureblob", f"0.0.1:{port}/127", ACCOUNT="127", KEY=key)


@pytest.fixture
def google(tmp_path, bucket_name):
    port = parts.port()
    (tmp_path / "buckets" / bucket_name).mkdir(parents=True)
    url = f"http://127.0.0.1:{port}"
    command = [cloud_emulators.FAKE_GCS, "-scheme", "http", "-host", "127.0.0.1", "-port", port]
    command += ["-backend", "memory", "-data", tmp_path / "buckets", "-external-url", url]
    pem = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    token = json.dumps({"access_token": "t", "token_type": "Bearer", "expires_in": 3600})
    with (
        running(command, port, tmp_path / "server.log", OTEL_SDK_DISABLED="true"),
        cloud_parts.serve({"/token": token}) as issuer,
    ):
        key = {"type": "service_account", "client_email": "etcd@example.com"}
        key |= {"private_key": pem.decode(), "token_uri": f"{issuer}/token"}
        endpoint = f"{url}/storage/v1/"
        yield cloud_parts.read_example("google cloud storage", endpoint, JSON_KEY=json.dumps(key))


@pytest.mark.parametrize("cloud", ["aws", "azure", "google"])
def test_example_backs_up_verifies_archives_and_restores(
    request, cloud, bucket_name, authority, tmp_path
):
    made = settings.from_config(f"store:{bucket_name}/etcd", request.getfixturevalue(cloud))
    remote = rclone.Remote(replace(made, ca=authority.pem.read_text()))
    assert remote.check() == ""
    # The backup is large enough to be uploaded in parts.
    values = {f"/large/{number}".encode(): os.urandom(1 << 20) for number in range(36)}
    with contextlib.closing(archive_site.Site(tmp_path, authority, remote)) as site:
        for key, value in values.items():
            site.online.put(key, value)
        backup = site.back_up()
        site.operations.verify(backup.id)
        assert site.catalog.read().protected_backup.id == backup.id
        site.start_archiver(backup)
        revision = site.online.put("/archived", "later")
        site.wait_archived(revision)
        path = site.snapshot_of(RestoreSources(site.backups).select(revision=revision).detail)
    with diff.read_file(path, tmp_path / "restored", "/") as (_, restored):
        restored = map(bulk.decode_row, restored)
        assert {each.key: each.value for each in restored} == values | {b"/archived": b"later"}
    remote.delete_all([each.name for each in remote.list()])
    assert remote.list() == ()


def test_google_upload_sets_no_acl(google, bucket_name, tmp_path):
    """A bucket with uniform access would reject it. The emulator does not, so read its log."""
    rclone.Remote(settings.from_config(f"store:{bucket_name}", google)).check()
    requests = (tmp_path / "server.log").read_text()
    assert "uploadType=" in requests and "predefinedAcl" not in requests
