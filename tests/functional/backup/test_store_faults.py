"""Stores that fail or restrict requests, with the rclone that Ubuntu ships and with the latest."""

import os
import time
from typing import TYPE_CHECKING

import backup_parts as parts
import pytest
from store_proxy import Refusal

from backup.catalog import pins
from backup.catalog.repository import Catalog
from backup.pitr import archive
from backup.remote import objects, rclone
from backup.remote import settings as remote_settings
from backup.remote.error_map import Kind, RemoteError
from relations import s3
from support import memory_store
from support.any_record import replace

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator

    from backup.catalog.manifest import Manifest

pytestmark = pytest.mark.usefixtures("rclone_build")
slow = pytest.mark.slow


@pytest.fixture
def remote(odd, bucket) -> rclone.Remote:
    return rclone.Remote(parts.s3_settings(bucket, odd.port, odd.ca))


@pytest.fixture
def root(s3_server, bucket) -> pathlib.Path:
    """The folder in which the S3 server keeps the objects of `remote`."""
    folder = s3_server.folder / bucket / "etcd"
    folder.mkdir()
    return folder


@pytest.fixture
def backups(root) -> list[Manifest]:
    """Two backups in the cluster folder `here`, the older one first."""
    folder = root / "here" / "snapshots"
    folder.mkdir(parents=True)
    made = [memory_store.manifest(1e9 + 3600 * n, n + 1) for n in range(2)]
    for manifest in made:
        (folder / manifest.file).write_bytes(memory_store.SNAPSHOT)
        (folder / f"{manifest.id}.json").write_text(manifest.to_json())
    return made


def stored(root: pathlib.Path) -> list[str]:
    return sorted(path.name for path in root.rglob("*") if path.is_file())


def failure_of(call, *arguments) -> RemoteError:
    with pytest.raises(RemoteError) as caught:
        call(*arguments)
    return caught.value


# SFTP


@pytest.fixture
def sftp(remote, root, tmp_path) -> Iterator[rclone.Remote]:
    with parts.sftp_server(tmp_path, remote.settings) as port:
        config = (
            f"[box]\ntype = sftp\nhost = 127.0.0.1\nport = {port}\nuser = etcd\n"
            f"key_file = {tmp_path / 'id'}\n"
        )
        yield rclone.Remote(remote_settings.from_config("box:", config))


def test_sftp_failed_listing_is_an_error(sftp, odd, backups):
    odd.refusals = [Refusal("GET", 400, "InvalidRequest", key="prefix=.*snapshots")]
    assert failure_of(Catalog(sftp, "here").read).kind is not Kind.NOT_FOUND


def test_sftp_missing_key_file_is_an_error(sftp, backups, tmp_path):
    (tmp_path / "id").unlink()
    assert failure_of(Catalog(sftp, "here").read).kind is Kind.CONFIG
    assert failure_of(sftp.check_visible).kind is Kind.CONFIG
    assert f"needs {tmp_path / 'id'}," in str(failure_of(Catalog(sftp, "here").read))


@slow
def test_sftp_lists_backups_and_absent_folders(sftp, backups):
    assert Catalog(sftp, "here").read().manifests == tuple(reversed(backups))
    assert Catalog(sftp, "elsewhere").read().manifests == ()
    assert sftp.check() == ""


def test_sftp_does_not_try_to_save_its_configuration(sftp, backups):
    """rclone cannot save its configuration, and would retry for seconds."""
    log: list[str] = []
    sftp._run(["lsf", "--hash=md5", "--format=ph", "box:here/snapshots"], on_stderr=log.append)
    assert "save config" not in log[0]


# Failed HEAD requests


@pytest.mark.parametrize("status", [500, pytest.param(403, marks=slow)])
def test_pinned_backup_is_kept_when_head_request_fails(remote, odd, root, backups, status):
    (root / "here/snapshots" / f"{backups[0].id}{pins.SUFFIX}").write_text(
        pins.BackupPin().to_json()
    )
    before = stored(root)
    odd.refusals = [Refusal("HEAD", status, "Failure", key=r"\.pin\.json")]
    assert failure_of(Catalog(remote, "here").delete, backups[0]).kind is Kind.LOCKED
    assert stored(root) == before


@slow
def test_objects_are_read_when_head_request_fails(remote, odd, root, tmp_path):
    (root / "object").write_bytes(b"content")
    (root / "empty").touch()
    odd.refusals = [Refusal("HEAD", 403, "AccessDenied")]
    assert remote.get_bytes("object") == b"content"
    assert remote.get_bytes("empty") == b""
    (tmp_path / "got.part").write_bytes(b"con")
    remote.get("object", tmp_path / "got", size=7)
    assert (tmp_path / "got").read_bytes() == b"content"
    assert failure_of(remote.get_bytes, "absent").kind is Kind.NOT_FOUND


@slow
def test_unreadable_object_is_not_reported_absent(remote, odd, root):
    (root / "object").write_bytes(b"content")
    odd.refusals = [Refusal(verb, 403, "AccessDenied", key="/object") for verb in ("HEAD", "GET")]
    assert failure_of(remote.get_bytes, "object").kind is Kind.READ_ONLY


@slow
def test_delete_does_not_treat_failed_head_request_as_missing_object(
    remote, odd, root, rclone_build
):
    (root / "object").write_bytes(b"content")
    (root / "other").write_bytes(b"content")
    odd.refusals = [Refusal("HEAD", 403, "AccessDenied")]
    if rclone_build == "latest":  # this rclone reports the failure itself
        assert failure_of(remote.delete, "object").kind is Kind.READ_ONLY
        return
    assert remote.delete("object") is True
    assert stored(root) == ["other"]
    assert remote.delete("object") is False


@pytest.mark.parametrize("status", [501, pytest.param(403, marks=slow)])
def test_upload_works_when_head_request_by_version_is_refused(remote, odd, status):
    odd.versioned = True
    odd.refusals = [Refusal("HEAD", status, "NotImplemented", key="versionId=")]
    assert remote.check() == ""


@slow
def test_multipart_upload_works_when_head_request_by_version_is_refused(
    odd, bucket, root, tmp_path
):
    odd.versioned = True
    odd.refusals = [Refusal("HEAD", 501, "NotImplemented", key="versionId=")]
    related = parts.s3_settings(bucket, odd.port, odd.ca)
    configured = remote_settings.from_config(
        f"r2:{bucket}/etcd", related.config.replace("[s3]", "[r2]")
    )
    (tmp_path / "large").write_bytes(content := os.urandom(1 << 20) * 33)
    rclone.Remote(replace(configured, ca=odd.ca)).put(tmp_path / "large", "large")
    assert (root / "large").read_bytes() == content


# Probes


@slow
def test_failed_probe_leaves_no_object(remote, odd, root):
    odd.refusals = [Refusal(verb, 403, "AccessDenied", key="/.probe-") for verb in ("HEAD", "GET")]
    assert failure_of(remote.check).kind is Kind.READ_ONLY
    assert stored(root) == []


@slow
def test_probe_removes_only_old_probes(remote, root):
    old, recent, foreign = (".probe-" + "a" * 16, ".probe-" + "b" * 16, ".probe-notes")
    for name in (old, recent, foreign):
        (root / name).write_text("left behind")
    for name in (old, foreign):
        os.utime(root / name, (time.time() - 2 * 86400,) * 2)
    remote.check()
    assert stored(root) == [recent, foreign]


# Archive storage classes


def test_manifest_in_glacier_does_not_hide_other_backups(remote, odd, backups, rclone_build):
    odd.archived = f"{backups[0].id}.json"
    listing = Catalog(remote, "here").read()
    assert (listing.manifests, listing.unreadable) == ((backups[1],), {backups[0].id})
    (problem,) = listing.problems
    assert backups[0].id in problem
    # The latest rclone lists no storage class for this store.
    assert "GLACIER" in problem or rclone_build == "latest"


@slow
def test_remote_with_all_manifests_in_glacier_is_not_treated_as_empty(remote, odd, backups):
    odd.archived = r"\.json"
    assert Catalog(remote, "here").read().unreadable == {manifest.id for manifest in backups}


@slow
def test_snapshot_in_glacier_is_reported(remote, odd, backups, tmp_path, rclone_build):
    odd.archived = backups[0].file
    catalog = Catalog(remote, "here")
    # The latest rclone lists no storage class for the provider `Other`.
    if rclone_build == "debian":
        (problem,) = catalog.read().problems
        assert backups[0].id in problem and "GLACIER" in problem
    assert failure_of(catalog.get, backups[0], tmp_path / "got").kind is Kind.ARCHIVED


@slow
def test_segment_in_glacier_is_not_reported_as_damaged(remote, odd, root, tmp_path):
    segment = archive.Segment(7, 1, 5, 1.0, 2.0, "0" * 32, size=7)
    (root / "here/archive/7").mkdir(parents=True)
    (root / "here/archive" / segment.name).write_bytes(b"changes")
    odd.archived = r"\.seg"
    recorded = archive.Archive(remote, "here")
    (tmp_path / "got").mkdir()
    assert failure_of(recorded.download, [segment], tmp_path / "got").kind is Kind.ARCHIVED
    assert recorded.is_intact(segment, tmp_path / "last")


@slow
def test_probe_rejects_unreadable_storage_class(odd, bucket, root):
    odd.archived = r"\.probe-"
    cold = rclone.Remote(parts.s3_settings(bucket, odd.port, odd.ca, storage_class="GLACIER"))
    assert failure_of(cold.check).kind is Kind.ARCHIVED
    assert stored(root) == []


# Google's S3 API


def test_google_s3_api_works_or_error_names_required_rclone_version(
    remote, odd, root, rclone_build
):
    odd.google = True
    config = remote.settings.config.replace("provider = Other", "provider = GCS")
    google = rclone.Remote(replace(remote.settings, config=config))
    if rclone_build == "debian":
        error = failure_of(google.check)
        assert error.kind is Kind.TOOL
        assert "1.63" in str(error) and "google cloud storage" in str(error)
    else:
        assert google.check() == ""
    assert stored(root) == []


# The s3 relation


def related(port: int, ca: str, bucket: str, **more: str) -> rclone.Remote:
    databag = {
        "access-key": parts.ACCESS,
        "secret-key": parts.SECRET,
        "bucket": bucket,
        "endpoint": f"https://127.0.0.1:{port}",
        "tls-ca-chain": ca,
        **more,
    }
    choice = s3.read(databag, "s3-integrator")
    assert choice.settings, choice.message
    return rclone.Remote(choice.settings)


def test_headers_from_s3_relation_are_sent_to_the_store(odd, bucket):
    headers = {
        "x-amz-server-side-encryption": "AES256",
        "x-amz-storage-class": "STANDARD_IA",
        "x-amz-acl": "bucket-owner-full-control",
        "x-amz-tagging": "team=db&tier=1",
        "x-amz-meta-owner": "platform",
        "cache-control": "no-cache,max-age=0",
    }
    attributes = ",".join(f"{name}={value}" for name, value in headers.items())
    related(odd.port, odd.ca, bucket, attributes=attributes).put_bytes("object", b"x")
    (upload,) = odd.seen
    assert headers.items() <= upload.items()


@slow
def test_signature_version_2_from_s3_relation_is_used(swift_server, authority, bucket_name, odd):
    odd.behind = swift_server.port
    keys = {"access-key": parts.SWIFT_KEY, "secret-key": parts.SWIFT_SECRET}
    assert related(odd.port, odd.ca, bucket_name, **keys, **{"s3-api-version": "2"}).check() == ""
    assert odd.seen and all(each["authorization"].startswith("AWS ") for each in odd.seen)


# Spellings of backup-remote


@pytest.mark.parametrize(
    "path",
    [
        "store:s3://{bucket}/etcd",
        pytest.param("store:{bucket}//etcd//", marks=slow),
        pytest.param("store://{bucket}/etcd", marks=slow),
    ],
)
def test_equivalent_spellings_of_remote_find_the_same_backups(remote, bucket, backups, path):
    config = remote.settings.config.replace("[s3]", "[store]")
    settings = remote_settings.from_config(path.format(bucket=bucket), config)
    spelled = rclone.Remote(replace(settings, ca=remote.settings.ca))
    assert Catalog(spelled, "here").read().manifests == tuple(reversed(backups))


# An archive that cannot be pruned


@slow
def test_archive_beyond_the_listing_limit_is_read_and_pruned(remote, root, monkeypatch):
    monkeypatch.setattr(objects, "_MAX_LISTING", 10_000)
    monkeypatch.setattr(archive, "NEWEST_LISTED", 20)
    monkeypatch.setattr(archive, "OLDEST_LISTED", 5)
    segments = [archive.Segment(7, n, n, n, n + 1, "0" * 32) for n in range(1, 101)]
    (root / "here/archive/7").mkdir(parents=True)
    for segment in segments:
        (root / "here/archive" / segment.name).write_bytes(b"changes")
    recorded = archive.Archive(remote, "here")
    assert recorded.list_segments() == (*segments[:5], *segments[-20:])
    assert recorded.delete(segments[:5]) == 5
    assert recorded.list_segments(7) == (*segments[5:10], *segments[-20:])
