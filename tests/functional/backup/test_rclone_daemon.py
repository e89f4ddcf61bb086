"""Uploads through the rclone daemon, against real servers."""

import contextlib
import http.client
import os
import pathlib
import signal
import socket
import ssl
import threading
from typing import TYPE_CHECKING

import backup_parts as parts
import pytest

from backup.remote import rclone
from backup.remote.daemon import Uploader
from backup.remote.error_map import RemoteError

if TYPE_CHECKING:
    from collections.abc import Iterator


class Spooled:
    """A folder of files and its uploader."""

    def __init__(self, folder: pathlib.Path, remote: rclone.Remote) -> None:
        folder.mkdir(mode=0o700)
        self.folder, self.remote = folder, remote
        self.uploader = Uploader(remote)

    def send(self, *names: str) -> int:
        """Upload new files. Return the daemon's process ID, or 0 if there is none."""
        for name in names:
            (self.folder / name).write_text(f"content of {name}")
            (self.folder / name).chmod(0o600)
            self.uploader.put(self.folder / name, f"7/{name}")
        return self.uploader._daemon._process.pid if self.uploader._daemon else 0

    def stored(self) -> list[str]:
        """Return the names on the remote, after checking their content."""
        names = [entry.name for entry in self.remote.list()]
        assert all(
            self.remote.get_bytes(name).decode() == f"content of {name[2:]}" for name in names
        )
        return [name[2:] for name in names]


@pytest.fixture
def spooled(any_remote: rclone.Remote, tmp_path: pathlib.Path) -> Iterator[Spooled]:
    made = Spooled(tmp_path / "spooled", any_remote)
    yield made
    made.uploader.close()


@pytest.fixture
def proxied(
    s3_server: parts.S3Server, bucket: str, proxy: parts.FaultProxy, tmp_path: pathlib.Path
) -> Iterator[Spooled]:
    remote = rclone.Remote(parts.s3_settings(bucket, proxy.port, s3_server.ca))
    made = Spooled(tmp_path / "spooled", remote)
    yield made
    made.uploader.close()


@pytest.mark.slow
def test_daemon_sends_all_but_the_first_file(spooled):
    stays = spooled.send("1")
    assert bool(stays) == (not spooled.remote.settings.local_folders)
    assert spooled.send("2", "3", "4") == stays
    assert spooled.stored() == ["1", "2", "3", "4"]


def test_daemon_reuses_one_connection(proxied):
    stays = proxied.send("1", "2")
    line = proxied.uploader._daemon._connection.sock
    proxied.send("3")
    assert line and proxied.uploader._daemon._connection.sock is line
    with socket.socket(fileno=os.dup(line.fileno())) as below_tls:
        below_tls.shutdown(socket.SHUT_RDWR)
    assert proxied.send("4", "5") == stays
    assert proxied.stored() == ["1", "2", "3", "4", "5"]


def test_upload_survives_a_killed_daemon(proxied):
    os.kill(proxied.send("1", "2"), signal.SIGKILL)
    assert proxied.send("3", "4") == 0  # the daemon is not restarted at once
    assert proxied.stored() == ["1", "2", "3", "4"]


def test_unreachable_remote_gives_same_error_as_without_daemon(proxied, proxy):
    assert proxied.send("1", "2")
    proxy.fault = "refuse"
    proxy.drop_all()
    with pytest.raises(RemoteError) as caught:
        proxied.send("3")
    with pytest.raises(RemoteError) as plain:
        proxied.remote.put(proxied.folder / "3", "7/3")
    assert caught.value.kind is plain.value.kind
    proxy.fault = ""
    proxied.send("3", "4")
    assert proxied.stored() == ["1", "2", "3", "4"]


def test_daemon_requires_mutual_tls(proxied, authority):
    proxied.send("1")
    daemon = proxied.uploader._daemon
    anybody = ssl.create_default_context()
    anybody.check_hostname, anybody.verify_mode = False, ssl.CERT_NONE
    online = http.client.HTTPSConnection("127.0.0.1", daemon._port, context=anybody)
    with contextlib.closing(online), pytest.raises((ssl.SSLError, ConnectionError)):
        online.request("POST", "/config/dump", "{}", {"Content-Type": "application/json"})
        online.getresponse()
    daemon.close()
    pair = authority.issue("root")
    posing = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    posing.load_cert_chain(pair.cert, pair.key)
    with socket.create_server(("127.0.0.1", daemon._port)) as listener:
        listener.settimeout(10)

        def pose() -> None:
            with contextlib.suppress(OSError), listener.accept()[0] as taken:
                posing.wrap_socket(taken, server_side=True).close()

        poses = threading.Thread(target=pose)
        poses.start()
        proxied.send("2")
        poses.join(10)
    assert proxied.stored() == ["1", "2"]
