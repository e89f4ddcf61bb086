"""`Remote` against real servers: an S3 server over TLS, a crypt remote, a local folder."""

import glob
import http.server
import os
import pathlib
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request

import backup_parts as parts
import pytest

from backup.remote import error_map, rclone
from backup.remote import process as remote_process
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.restore import peer_transfer
from functional import signing
from machine import processes
from support.any_record import replace
from support.ports import closed_port

pytestmark = pytest.mark.usefixtures("also_debian_rclone")


def blob(path: pathlib.Path, size: int) -> bytes:
    data = os.urandom(size)
    path.write_bytes(data)
    return data


@pytest.mark.slow
def test_remote_check_passes_and_leaves_no_object(any_remote):
    any_remote.check()
    assert any_remote.list() == ()


def test_uploaded_file_downloads_unchanged(any_remote, tmp_path):
    data = blob(tmp_path / "up", 12_000_000)
    reports: list[tuple[int, int]] = []
    any_remote.put(tmp_path / "up", "a/b/file.db", progress=lambda *t: reports.append(t))
    assert reports[-1] == (len(data), len(data))
    (entry,) = any_remote.list()
    assert (entry.name, entry.size) == ("a/b/file.db", len(data))
    assert abs(entry.modified - time.time()) < 3600
    any_remote.get("a/b/file.db", tmp_path / "down", size=len(data))
    assert (tmp_path / "down").read_bytes() == data
    assert not (tmp_path / "down.part").exists()


@pytest.mark.slow
def test_put_overwrites_an_object(any_remote):
    any_remote.put_bytes("m.json", b"one")
    any_remote.put_bytes("m.json", b"two")
    assert any_remote.get_bytes("m.json") == b"two"


def test_upload_does_not_follow_symlink(tmp_path, also_debian_rclone):
    """rclone 1.60 writes directly to the destination name, and would follow a link."""
    inplace = "--inplace" if also_debian_rclone == "latest" else ""
    older, place, source = tmp_path / "rclone", tmp_path / "backups", tmp_path / "source"
    older.write_text(f'#!/bin/sh\nexec {processes.which("rclone")} "$@" {inplace}\n')
    older.chmod(0o755)
    place.mkdir()
    source.mkdir()
    (secret := tmp_path / "shadow").write_text("root")
    names = ["a.json", "a.db", "a.seg"]
    for name in names:
        (place / name).symlink_to(secret)
        (source / name).write_text("new")
    remote = rclone.Remote(remote_settings.from_config(str(place), ""), older)
    remote.put_bytes("a.json", b"new")
    remote.put(source / "a.db", "a.db")
    remote.put_all(["a.seg"], source)
    assert secret.read_text() == "root"
    assert {path.name: path.read_text() for path in place.iterdir()} == dict.fromkeys(names, "new")


@pytest.mark.slow
def test_missing_object_is_not_found(any_remote, tmp_path):
    with pytest.raises(RemoteError) as caught:
        any_remote.get_bytes("none")
    assert caught.value.kind is error_map.Kind.NOT_FOUND
    with pytest.raises(RemoteError) as caught:
        any_remote.get("none", tmp_path / "none")
    assert caught.value.kind is error_map.Kind.NOT_FOUND
    assert any_remote.delete("none") is False
    assert any_remote.list("nowhere") == ()


@pytest.mark.slow
def test_delete_removes_objects(any_remote):
    any_remote.put_bytes("x/one", b"1")
    any_remote.put_bytes("y/two", b"2")
    assert any_remote.delete("x/one") is True
    assert [e.name for e in any_remote.list()] == ["y/two"]
    assert [e.name for e in any_remote.child("y").list()] == ["two"]


def test_get_resumes_a_partial_file(any_remote, tmp_path):
    data = blob(tmp_path / "up", 3_000_000)
    any_remote.put(tmp_path / "up", "file")
    (tmp_path / "down.part").write_bytes(data[:2_000_000])
    any_remote.get("file", tmp_path / "down", size=len(data))
    assert (tmp_path / "down").read_bytes() == data


def test_get_rejects_an_oversized_object(any_remote, tmp_path):
    any_remote.put_bytes("file", b"x" * 1000)
    with pytest.raises(RemoteError) as caught:
        any_remote.get("file", tmp_path / "down", size=999)
    assert caught.value.kind is error_map.Kind.CORRUPT
    assert not (tmp_path / "down").exists()


def test_check_creates_the_missing_bucket_of_the_relation(s3_server):
    missing = rclone.Remote(parts.s3_settings("made-by-check", s3_server.port, s3_server.ca))
    missing.check()
    missing.put_bytes("a", b"b")


@pytest.mark.parametrize(
    ("changes", "kind"),
    [
        ({"secret_key": "x" * 40}, error_map.Kind.CREDENTIALS),
        ({"access_key": "AKIDNOBODY0000"}, error_map.Kind.CREDENTIALS),
        ({"endpoint": "closed"}, error_map.Kind.UNREACHABLE),
    ],
)
def test_check_classifies_wrong_settings(s3_server, bucket, changes, kind):
    if "endpoint" in changes:
        changes = {"endpoint": f"https://127.0.0.1:{closed_port()}"}
    wrong = rclone.Remote(parts.s3_settings(bucket, s3_server.port, s3_server.ca, **changes))
    started = time.monotonic()
    with pytest.raises(RemoteError) as caught:
        wrong.check()
    assert time.monotonic() - started < 60
    assert caught.value.kind is kind, str(caught.value)
    sentence = str(caught.value)
    assert "\n" not in sentence and len(sentence) < 400
    assert parts.SECRET not in sentence and "x" * 40 not in sentence


def test_check_reports_an_untrusted_ca(s3_server, bucket, tmp_path):
    foreign = signing.Authority(tmp_path, "foreign").pem.read_text()
    with pytest.raises(RemoteError) as caught:
        rclone.Remote(parts.s3_settings(bucket, s3_server.port, foreign)).check()
    assert caught.value.kind is error_map.Kind.CA


def test_check_reports_a_read_only_disk(tmp_path):
    config = "[proc]\ntype = alias\nremote = /proc/sys\n"
    with pytest.raises(RemoteError) as caught:
        rclone.Remote(remote_settings.from_config("proc:", config)).check()
    assert caught.value.kind in (error_map.Kind.READ_ONLY, error_map.Kind.NOT_FOUND), caught.value


def test_put_reports_a_full_disk(full_disk, tmp_path):
    blob(tmp_path / "up", 3_000_000)
    with pytest.raises(RemoteError) as caught:
        rclone.Remote(remote_settings.from_config(str(full_disk), "")).put(tmp_path / "up", "file")
    assert caught.value.kind is error_map.Kind.FULL


def through(proxy: parts.FaultProxy, server: parts.S3Server, bucket: str) -> rclone.Remote:
    return rclone.Remote(parts.s3_settings(bucket, proxy.port, server.ca))


def test_get_resumes_after_a_dropped_connection(proxy, s3_server, bucket, tmp_path):
    far = through(proxy, s3_server, bucket)
    data = blob(tmp_path / "up", 6_000_000)
    far.put(tmp_path / "up", "file")
    proxy.fault, proxy.after, proxy.times = "cut-down", 2_000_000, 2
    far.get("file", tmp_path / "down", size=len(data))
    assert proxy.hurt == 2
    assert (tmp_path / "down").read_bytes() == data


def test_interrupted_put_leaves_no_object(proxy, s3_server, bucket, tmp_path):
    far = through(proxy, s3_server, bucket)
    blob(tmp_path / "up", 6_000_000)
    proxy.fault, proxy.after = "cut-up", 1_000_000
    with pytest.raises(RemoteError) as caught:
        far.put(tmp_path / "up", "file")
    assert caught.value.kind in (error_map.Kind.LOST, error_map.Kind.UNREACHABLE), caught.value
    proxy.fault = ""
    assert far.list() == ()


@pytest.mark.slow
def test_check_reports_a_closed_connection(proxy, s3_server, bucket):
    proxy.fault = "refuse"
    with pytest.raises(RemoteError) as caught:
        through(proxy, s3_server, bucket).check()
    assert caught.value.kind in (error_map.Kind.LOST, error_map.Kind.UNREACHABLE), caught.value


def test_transfer_works_with_slow_remote(proxy, s3_server, bucket, tmp_path):
    far = through(proxy, s3_server, bucket)
    data = blob(tmp_path / "up", 500_000)
    proxy.fault = "slow"
    far.put(tmp_path / "up", "file")
    far.get("file", tmp_path / "down", size=len(data))
    assert (tmp_path / "down").read_bytes() == data


def test_stalled_put_is_aborted(proxy, s3_server, bucket, tmp_path, monkeypatch):
    monkeypatch.setattr(remote_process, "STALL_TIMEOUT", 3.0)
    blob(tmp_path / "up", 500_000)
    proxy.fault = "mute"
    started = time.monotonic()
    with pytest.raises(RemoteError) as caught:
        through(proxy, s3_server, bucket).put(tmp_path / "up", "file")
    assert caught.value.kind is error_map.Kind.LOST
    assert "transferred no data" in str(caught.value)
    assert time.monotonic() - started < 60


def test_credentials_stay_off_the_command_line(proxy, s3_server, bucket, tmp_path):
    far = through(proxy, s3_server, bucket)
    blob(tmp_path / "up", 2_000_000)
    proxy.fault = "slow"
    done = threading.Thread(target=lambda: far.put(tmp_path / "up", "file"))
    done.start()
    lines = b""
    while done.is_alive():
        # Unlike Path.glob, glob.glob does not raise if a process exits during the search.
        for entry in glob.glob("/proc/[0-9]*/cmdline"):
            try:
                line = pathlib.Path(entry).read_bytes()
            except OSError:
                continue
            if b"copyto" in line:
                lines += line
        time.sleep(0.05)
    done.join()
    assert b"copyto" in lines
    assert parts.SECRET.encode() not in lines and parts.ACCESS.encode() not in lines
    assert parts.SECRET not in repr(far) + repr(far.settings)


MEASURED = """#!{python}
import resource, subprocess, sys
code = subprocess.call(["{rclone}", *sys.argv[1:]], close_fds=False)
with open("{report}", "a") as report:
    print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss, file=report)
sys.exit(code)
"""


@pytest.mark.slow
def test_memory_does_not_grow_with_file_size(s3, tmp_path, monkeypatch):
    monkeypatch.setattr(processes, "WORKER", "")  # only this user can run the wrapper
    report, wrapper = tmp_path / "report", tmp_path / "rclone"
    wrapper.write_text(
        MEASURED.format(python=sys.executable, rclone=remote_process.find_binary(), report=report)
    )
    wrapper.chmod(0o755)
    measured = rclone.Remote(s3.settings, binary=wrapper)
    peaks = []
    for size in (40_000_000, 160_000_000):
        blob(tmp_path / "up", size)
        measured.put(tmp_path / "up", "big")
        measured.get("big", tmp_path / "down", size=size)
        peaks.append(max(int(line) for line in report.read_text().split()) / 1024)
        report.unlink()
    assert max(peaks) < 100, f"{peaks} MiB, program text included"


def test_peer_downloads_a_shared_file(authority, tmp_path):
    data = blob(tmp_path / "snap.db", 5_000_000)
    mine, other = authority.issue("unit-0"), authority.issue("unit-1")
    at = ("127.0.0.1", "127.0.0.1", parts.port())
    served = peer_transfer.Share(tmp_path / "snap.db", *at, mine.cert, mine.key, authority.pem)
    with (tmp_path / "snap.db").open("rb") as file:
        process = subprocess.Popen(served.argv(), stdin=file, stderr=subprocess.DEVNULL)
    try:
        parts.wait_for(served.port, process)
        peer_transfer.fetch(
            served.url, tmp_path / "got", len(data), other.cert, other.key, authority.pem
        )
        assert (tmp_path / "got").read_bytes() == data
        (tmp_path / "rest.part").write_bytes(data[:3_000_001])
        peer_transfer.fetch(
            served.url, tmp_path / "rest", len(data), other.cert, other.key, authority.pem
        )
        assert (tmp_path / "rest").read_bytes() == data
        elsewhere = served.url.replace("snapshot.db", "key.pem")
        context = ssl.create_default_context(cafile=str(authority.pem))
        context.load_cert_chain(other.cert, other.key)
        with pytest.raises(urllib.error.HTTPError, match="404") as missing:
            urllib.request.urlopen(elsewhere, context=context, timeout=10)
        missing.value.close()
        stranger = signing.Authority(tmp_path, "stranger").issue("unit-9")
        with pytest.raises(RemoteError) as caught:
            peer_transfer.fetch(
                served.url, tmp_path / "no", len(data), stranger.cert, stranger.key, authority.pem
            )
        assert caught.value.kind is error_map.Kind.CA, caught.value
        assert not (tmp_path / "no").exists()
    finally:
        parts.end(process)


_ROLE = """<AssumeRoleWithWebIdentityResponse
xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
<AccessKeyId>{key}</AccessKeyId><SecretAccessKey>{secret}</SecretAccessKey>
<SessionToken>session</SessionToken><Expiration>2099-01-01T00:00:00Z</Expiration></Credentials>
</AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>"""


@pytest.mark.parametrize("also_debian_rclone", ["latest"], indirect=True)
def test_oidc_token_file_assumes_a_role(s3_server, bucket, tmp_path):
    """rclone 1.60 cannot use a separate STS. Its cases are in `test_s3_access.py`."""
    asked: list[str] = []

    class TokenService(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked.append(self.rfile.read(int(self.headers["Content-Length"])).decode())
            self.send_response(200)
            self.send_header("Content-Type", "text/xml")
            self.end_headers()
            self.wfile.write(_ROLE.format(key=parts.ACCESS, secret=parts.SECRET).encode())

        def log_message(self, *_: object) -> None:
            pass

    (tmp_path / "token").write_text("a-token-of-the-machine")
    config = (
        "[s3]\ntype = s3\nprovider = Other\nenv_auth = true\nregion = us-east-1\n"
        f"endpoint = https://127.0.0.1:{s3_server.port}\nno_check_bucket = true\n"
    )
    with http.server.HTTPServer(("127.0.0.1", 0), TokenService) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        made = remote_settings.from_config(
            f"s3:{bucket}",
            config,
            environment=(
                "AWS_EC2_METADATA_DISABLED=true\n"
                "AWS_ROLE_ARN=arn:aws:iam::123456789012:role/etcd\n"
                f"AWS_WEB_IDENTITY_TOKEN_FILE={tmp_path / 'token'}\n"
                f"AWS_ENDPOINT_URL_STS=http://127.0.0.1:{server.server_port}\n"
            ),
        )
        try:
            rclone.Remote(replace(made, ca=s3_server.ca)).check()
        finally:
            server.shutdown()
    assert asked and "a-token-of-the-machine" in asked[0]
