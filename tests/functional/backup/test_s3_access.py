"""Minimal permissions, instance roles and web identity, with S3 through `rclone-config`.

Every remote with `env_auth` has its metadata service and its STS on loopback.
"""

import json

import backup_parts as parts
import cloud_parts
import pytest
from store_proxy import Refusal

from backup.remote import rclone, settings
from backup.remote.error_map import Kind, RemoteError
from support.any_record import replace
from support.ports import closed_port

pytestmark = pytest.mark.usefixtures("rclone_build")
only_units_rclone = pytest.mark.parametrize("rclone_build", ["debian"], indirect=True)

KEYS = f"access_key_id = {parts.ACCESS}\nsecret_access_key = {parts.SECRET}\n"
ROLES = "/latest/meta-data/iam/security-credentials/"
ASSUMED = f"""<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>{parts.ACCESS}</AccessKeyId><SecretAccessKey>{parts.SECRET}</SecretAccessKey>
<SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>
</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


def connect(odd, path: str, options: str, environment: str = "") -> rclone.Remote:
    config = (
        "[store]\ntype = s3\nprovider = Other\nregion = us-east-1\n"
        f"endpoint = https://127.0.0.1:{odd.port}\n{options}"
    )
    made = settings.from_config(path, config, environment=environment)
    return rclone.Remote(replace(made, ca=odd.ca))


def connect_as_role(odd, bucket: str, **changes: str) -> rclone.Remote:
    variables = {
        "AWS_EC2_METADATA_SERVICE_ENDPOINT": f"http://127.0.0.1:{closed_port()}",
        "AWS_ENDPOINT_URL_STS": f"https://127.0.0.1:{odd.port}",
        **changes,
    }
    lines = "\n".join(f"{name}={value}" for name, value in variables.items())
    return connect(odd, f"store:{bucket}", "env_auth = true\n", lines)


@pytest.fixture
def identity(tmp_path) -> dict[str, str]:
    (tmp_path / "token").write_text("token-of-the-machine")
    return {
        "AWS_ROLE_ARN": "arn:aws:iam::123456789012:role/etcd",
        "AWS_WEB_IDENTITY_TOKEN_FILE": str(tmp_path / "token"),
    }


@pytest.fixture
def sts_requests(odd) -> list[bytes]:
    """Make the store serve STS too, as MinIO does. Return the bodies of those requests."""
    bodies, forward = [], odd.ask

    def ask(method, path, headers, body):
        if (method, path) != ("POST", "/"):
            return forward(method, path, headers, body)
        bodies.append(body)
        return 200, [("Content-Type", "text/xml")], ASSUMED.encode()

    odd.ask = ask
    return bodies


def test_upload_needs_no_permission_to_create_buckets(odd, bucket, s3_server):
    odd.refusals.append(Refusal("PUT", 403, "AccessDenied", key=f"^/{bucket}/?$"))
    connect(odd, f"store:{bucket}", KEYS).put_bytes("a", b"data")
    assert (s3_server.folder / bucket / "a").read_bytes() == b"data"


@pytest.mark.parametrize("name", ["store", "s3"])
def test_mistyped_bucket_is_not_created_and_does_not_look_empty(odd, bucket_name, s3_server, name):
    made = connect(odd, f"store:{bucket_name}/etcd", KEYS).settings
    config = made.config.replace("[store]", f"[{name}]")
    remote = rclone.Remote(replace(made, config=config, path=f"{name}:{bucket_name}/etcd"))
    for attempt in (remote.check, remote.check_visible):
        with pytest.raises(RemoteError, match="no such bucket"):
            attempt()
    assert not (s3_server.folder / bucket_name).exists()


def test_rclone_creates_the_bucket_if_its_configuration_asks_for_that(odd, bucket_name, s3_server):
    connect(odd, f"store:{bucket_name}", f"{KEYS}no_check_bucket = false\n").put_bytes(
        "a", b"data"
    )
    assert (s3_server.folder / bucket_name / "a").read_bytes() == b"data"


@only_units_rclone
def test_instance_role_is_used(odd, bucket):
    issued = {"Code": "Success", "AccessKeyId": parts.ACCESS, "SecretAccessKey": parts.SECRET}
    issued |= {"Token": "session", "Expiration": "2099-01-01T00:00:00Z"}
    pages = {"/latest/api/token": "t", ROLES: "etcd", f"{ROLES}etcd": json.dumps(issued)}
    with cloud_parts.serve(pages) as url:
        connect_as_role(odd, bucket, AWS_EC2_METADATA_SERVICE_ENDPOINT=url).put_bytes("a", b"data")
    assert odd.seen[-1]["x-amz-security-token"] == "session"


@only_units_rclone
def test_missing_instance_role_is_named(odd, bucket):
    with (
        cloud_parts.serve({"/latest/api/token": "t"}) as url,
        pytest.raises(RemoteError, match="instance profile") as caught,
    ):
        connect_as_role(odd, bucket, AWS_EC2_METADATA_SERVICE_ENDPOINT=url).put_bytes("a", b"data")
    assert caught.value.kind is Kind.CREDENTIALS


@only_units_rclone
def test_web_identity_works_if_the_store_serves_sts(odd, bucket, identity, sts_requests):
    connect_as_role(odd, bucket, **identity).put_bytes("a", b"data")
    assert b"token-of-the-machine" in sts_requests[0]
    assert odd.seen[-1]["x-amz-security-token"] == "session"


@only_units_rclone
def test_token_for_another_sts_is_not_sent_to_the_store(odd, bucket, identity, sts_requests):
    with cloud_parts.serve({"/": ASSUMED}) as url, pytest.raises(RemoteError) as caught:
        connect_as_role(odd, bucket, AWS_ENDPOINT_URL_STS=url, **identity).check()
    assert caught.value.kind is Kind.CONFIG and not sts_requests


@only_units_rclone
@pytest.mark.parametrize("cause", ["InvalidIdentityToken", "token, which this machine lacks"])
def test_failed_web_identity_names_its_cause(odd, bucket, identity, tmp_path, cause):
    refusal = f"<ErrorResponse><Error><Code>{cause}</Code></Error></ErrorResponse>"
    odd.ask = lambda *_: (400, [], refusal.encode())
    if "lacks" in cause:
        (tmp_path / "token").unlink()
    with pytest.raises(RemoteError, match=cause) as caught:
        connect_as_role(odd, bucket, **identity).list()
    assert caught.value.kind in (Kind.CREDENTIALS, Kind.CONFIG)
