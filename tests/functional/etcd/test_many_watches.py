"""Every bundled release serves far more watches than the 250 streams of Go's default."""

import base64
import contextlib
import json
import resource
import socket
import struct
import urllib.parse

import etcd_cluster
import h2.connection
import h2.events
import pytest
import releases

from etcd import proto
from etcd.client import https
from etcd.server import service
from functional import minors

WATCHES = 1000
TIMEOUT = 30  # seconds for each response


class Streams:
    """gRPC streams on one connection. The gRPC library would need a thread for each."""

    def __init__(self, url: str, tls) -> None:
        at = urllib.parse.urlsplit(url)
        context = https.context(tls.ca, tls.cert, tls.key)
        context.set_alpn_protocols(["h2"])
        plain = socket.create_connection((at.hostname, at.port), TIMEOUT)
        self.socket = context.wrap_socket(plain, server_hostname=at.hostname)
        self.http = h2.connection.H2Connection()
        self.http.initiate_connection()
        self.http.increment_flow_control_window(1 << 24)
        self.ids: list[int] = []

    def open(self, count: int, path: str, message: bytes) -> None:
        headers = {":method": "POST", ":scheme": "https", ":authority": "etcd", ":path": path}
        headers |= {"content-type": "application/grpc"}
        for _ in range(count):
            self.ids.append(self.http.get_next_available_stream_id())
            self.http.send_headers(self.ids[-1], list(headers.items()))
            self.http.send_data(self.ids[-1], struct.pack(">?I", False, len(message)) + message)

    def receive(self) -> list[bytes]:
        """Return the next message of each stream."""
        data = dict.fromkeys(self.ids, b"")
        while any(len(each) < 5 + int.from_bytes(each[1:5]) for each in data.values()):
            self.socket.sendall(self.http.data_to_send())
            received = self.socket.recv(1 << 20)
            assert received, "etcd closed the connection"
            for event in self.http.receive_data(received):
                assert not isinstance(event, h2.events.StreamReset), event
                if isinstance(event, h2.events.DataReceived):
                    data[event.stream_id] += event.data
        return [each[5:] for each in data.values()]

    def close(self) -> None:
        self.socket.close()


@pytest.fixture(
    params=[
        pytest.param(minor, marks=() if minor == releases.DEFAULT else pytest.mark.slow)
        for minor in releases.BUNDLED
    ]
)
def cluster(request, tmp_path, monkeypatch):
    release = minors.BUILD / "etcd-releases" / releases.pinned(request.param)
    monkeypatch.setattr(service, "INSTALLED", release)
    with contextlib.closing(etcd_cluster.Cluster(tmp_path)) as made:
        yield made.bootstrap(1, gateway=True)


@pytest.fixture
def many_files():
    """Raise the limit on open files, which is often 1,024."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4 * WATCHES), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_one_connection_carries_a_stream_for_each_watch(cluster):
    url = cluster.nodes[0].client_url
    request = proto.WatchRequest(create_request=proto.WatchCreateRequest(key=b"k"))
    with contextlib.closing(Streams(url, cluster.tls)) as streams:
        streams.open(WATCHES, "/etcdserverpb.Watch/Watch", request.SerializeToString())
        assert all(proto.WatchResponse.FromString(each).created for each in streams.receive())
        cluster.client().put("k", "v")
        events = [proto.WatchResponse.FromString(each).events for each in streams.receive()]
    assert [event.kv.value for (event,) in events] == [b"v"] * WATCHES


def test_gateway_responds_while_many_watches_are_open(cluster, many_files):
    request = json.dumps({"create_request": {"key": base64.b64encode(b"k").decode()}})
    with contextlib.ExitStack() as stack:
        watches = []
        for _ in range(WATCHES):
            connection = https.connect(cluster.nodes[0].client_url, cluster.tls, TIMEOUT)
            stack.callback(connection.close)
            connection.request("POST", "/v3/watch", request)
            watches.append(stack.enter_context(connection.getresponse()))
            assert json.loads(watches[-1].readline())["result"]["created"]
        cluster.client().put("k", "v")
        for watch in watches:
            assert json.loads(watch.readline())["result"]["events"][0]["kv"]["value"] == "dg=="
