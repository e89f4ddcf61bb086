"""Classification of rclone's errors."""

from __future__ import annotations

import pytest

from backup.remote import error_map, process, settings
from backup.remote.error_map import RemoteError


@pytest.mark.parametrize(
    ("code", "said", "kind"),
    [
        (1, "x509: certificate signed by unknown authority", error_map.Kind.CA),
        (1, "write /mnt/x: no space left on device", error_map.Kind.FULL),
        (1, "InsufficientStorage: 507", error_map.Kind.FULL),
        (1, "SignatureDoesNotMatch: no\n\tstatus code: 403", error_map.Kind.CREDENTIALS),
        (1, "InvalidAccessKeyId: no\n\tstatus code: 403", error_map.Kind.CREDENTIALS),
        (1, "AccessDenied: Access Denied\n\tstatus code: 403", error_map.Kind.READ_ONLY),
        (1, "open /x: read-only file system", error_map.Kind.READ_ONLY),
        (1, "RequestTimeTooSkewed: too large\n\tstatus code: 403", error_map.Kind.CLOCK),
        (1, "AccessDenied: because object protected by object lock", error_map.Kind.LOCKED),
        (1, "ObjectLocked: Object, 'x' is WORM protected", error_map.Kind.LOCKED),
        (1, "403: Object is subject to bucket's retention policy", error_map.Kind.LOCKED),
        (1, "409 BlobImmutableDueToPolicy", error_map.Kind.LOCKED),
        (1, "dial tcp 127.0.0.1:9: connect: connection refused", error_map.Kind.UNREACHABLE),
        (1, "lookup nowhere.invalid: no such host", error_map.Kind.UNREACHABLE),
        (1, "read: connection reset by peer", error_map.Kind.LOST),
        (1, "unexpected EOF", error_map.Kind.LOST),
        (1, "InternalError: Internal Error\n\tstatus code: 500", error_map.Kind.SERVER),
        (1, "503 Service Unavailable", error_map.Kind.SERVER),
        (3, "directory not found", error_map.Kind.NOT_FOUND),
        (4, "object not found", error_map.Kind.NOT_FOUND),
        (1, "NoSuchBucket: The specified bucket does not exist", error_map.Kind.NOT_FOUND),
        (1, "didn't find section in config file", error_map.Kind.CONFIG),
        (1, "corrupted on transfer: sizes differ 1 vs 2", error_map.Kind.CORRUPT),
        (1, "", error_map.Kind.OTHER),
        (1, "something new", error_map.Kind.OTHER),
    ],
)
def test_error_text_is_classified(code, said, kind):
    found, reason = error_map.classify(code, said)
    assert found is kind
    assert reason and "\n" not in reason


@pytest.mark.parametrize(
    "place", ["/srv/backups-503", "/srv/507/etcd", "s3:etcd-403", "s3:worm", "/mnt/read-only"]
)
def test_folder_name_does_not_affect_error_kind(place):
    """Otherwise cleanup after a failed upload stops at the manifest and leaves the snapshot."""
    said = f"Failed to deletefile: {place}/a.json is a directory or doesn't exist"
    assert error_map.to_error(place, 1, said, "").kind is error_map.Kind.NOT_FOUND


def test_host_name_is_not_mistaken_for_http_status_code():
    said = 'Get "https://minio-403.lan/b": dial tcp: lookup minio-403.lan: no such host'
    assert error_map.classify(1, said)[0] is error_map.Kind.UNREACHABLE


def test_request_ids_are_not_reported_as_error_reason():
    said = "Failed to rcat: InternalError: no room\n\tstatus code: 500, request id: , host id: "
    assert error_map.classify(1, said) == (error_map.Kind.SERVER, "InternalError: no room")


def test_long_reason_is_shortened():
    _, reason = error_map.classify(
        1, "2026/01/01 00:00:00 ERROR : x: Failed to copy: " + "y" * 5000
    )
    assert len(reason) <= 240


def explain(options: str, said: str, environment: str = "") -> RemoteError:
    made = settings.from_config("vault:b", f"[vault]\n{options}", environment=environment)
    return process.Process(made)._to_error(1, said)


def test_secrets_are_redacted():
    options = "type = s3\naccess_key_id = KEY1\nsecret_access_key = hunter22\nregion = eu-west\n"
    error = explain(options, "Failed to rcat: InvalidToken: hunter22 of eu-west")
    assert str(error) == "vault:b refuses the credentials: InvalidToken: [redacted] of eu-west"
    assert error.kind is error_map.Kind.CREDENTIALS
    assert not error.transient


def test_missing_file_is_named_only_if_it_can_be_the_cause(tmp_path):
    path = tmp_path / "credentials"
    remote = "type = s3\nenv_auth = true\n", f"AWS_SHARED_CREDENTIALS_FILE={path}"
    assert f"needs {path}," in str(explain(remote[0], "NoCredentialProviders", remote[1]))
    assert str(path) not in str(explain(remote[0], "connection refused", remote[1]))
    path.touch()
    assert str(path) not in str(explain(remote[0], "NoCredentialProviders", remote[1]))


PLANTED = "PLANTED" * 4


@pytest.mark.parametrize(
    ("options", "said", "environment"),
    [
        (rf"key_pem = -----BEGIN KEY-----\n{PLANTED}\nAB==", f"bad line {PLANTED}", ""),
        (f'token = {{"access_token":"{PLANTED}"}}', f"{PLANTED} has expired", ""),
        (f"sas_url = https://a.example/c?sig={PLANTED}", f"signature {PLANTED} is wrong", ""),
        ("url = https://me:PLANTED@a.example", 'Get "https://me:PLANTED@a.example": EOF', ""),
        (f"pass = {PLANTED}", f"{'x' * 50} {PLANTED} {'y' * 220}", ""),
        ("pass = PLANTED  twice", "PLANTED  twice is wrong", ""),
        ("env_auth = true", "PLANTED is wrong", "OS_PASSWORD=PLANTED"),
    ],
    ids=["PEM", "JSON", "signature", "URL", "cut in two", "spaces", "variable"],
)
def test_error_repeats_no_part_of_a_secret(options, said, environment):
    assert "LANTED" not in str(explain(f"type = swift\n{options}", said, environment))


NOT_SAVED = "Failed to save config after 4 tries: open /proc/self/fd/x: no such file or directory"
GLACIER = 'Failed to copy: Object in GLACIER, restore first: bucket="b", key="a.json"'


@pytest.mark.parametrize(
    ("code", "said", "listed", "absent"),
    [
        (3, "directory not found", False, True),
        (3, f"{NOT_SAVED}\ndirectory not found", False, True),
        (3, "directory not found", True, False),
        (1, f'{NOT_SAVED}\nsftp: "Failure" (SSH_FX_FAILURE)', False, False),
        (1, "failed to read private key file: open /id: no such file or directory", False, False),
        (1, "404 Not Found", False, False),
        (4, "object not found", False, False),
    ],
)
def test_missing_folder_is_detected_only_by_exit_code(code, said, listed, absent):
    assert error_map.to_error("box:", code, said, "", listed=listed).folder_absent is absent


@pytest.mark.parametrize(
    ("said", "kind"),
    [
        (GLACIER, error_map.Kind.ARCHIVED),
        (f"ExpiredToken: expired\n{GLACIER}", error_map.Kind.CREDENTIALS),
    ],
)
def test_archived_object_error_does_not_hide_credentials_error(said, kind):
    assert error_map.classify(1, said)[0] is kind
