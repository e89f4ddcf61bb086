"""The watch stream against real etcd: what it delivers, and each way in which it ends."""

import contextlib
import itertools
import os
import signal
import time

import pytest

import errors
from etcd.changelog import watch_stream
from etcd.changelog.events import ContinuityChecker
from etcd.client.api import Client
from functional import signing
from tls import pem_files


@contextlib.contextmanager
def watched(client: Client, node):
    """Yield a member's watch responses, from the first change on."""
    with contextlib.closing(
        watch_stream.WatchStream(node.client_url, client.transport.tls, 2)
    ) as stream:
        yield iter(stream)


def drain(responses) -> None:
    """Read until the watch fails. It is probed every second, so this takes a minute at most."""
    for _ in itertools.islice(responses, 60):
        pass


@pytest.mark.parametrize("begun", ["before", "after"])
def test_late_reader_gets_every_change(cluster, monkeypatch, begun):
    monkeypatch.setattr(watch_stream, "_WINDOW", 256 << 10)
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    values = [os.urandom(size) for size in (0, 1, 16 << 10, 1 << 20, *[100] * 50) * 3]
    chain, rows = ContinuityChecker(client.members().cluster_id, 1), []
    with watched(client, node) as responses:
        if begun == "before":
            next(responses)
        for value in values:
            client.put("key", value)
        while len(rows) < len(values):
            rows += [change.row for change in chain.decode_next(next(responses))]
    assert chain.last == client.revision()
    assert all(row.endswith(value) for row, value in zip(rows, values, strict=True))


def test_slow_reader_causes_no_timeout(cluster, monkeypatch):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    chain = ContinuityChecker(client.members().cluster_id, 1)
    client.put("first", "x")
    with watched(client, node) as responses:
        next(filter(None, map(chain.decode_next, responses)))
        monkeypatch.setattr(watch_stream, "_TIMEOUT", 4.0)
        time.sleep(4.5)
        assert [chain.decode_next(each) for each in itertools.islice(responses, 2)] == [[], []]
        client.put("second", "x")
        assert next(filter(None, map(chain.decode_next, responses)))[0].key == b"second"


def test_watch_waits_for_its_first_revision(cluster, monkeypatch):
    """Probes are sent so often that some are still unanswered when the first write arrives."""
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    chain = ContinuityChecker(client.members().cluster_id, 1)
    monkeypatch.setattr(watch_stream, "_PROBE_INTERVAL", 0.001)
    with watched(client, node) as responses:
        assert [chain.decode_next(each) for each in itertools.islice(responses, 20)] == [[]] * 20
        client.put("first", "x")
        assert next(filter(None, map(chain.decode_next, responses)))[0].key == b"first"
        assert [chain.decode_next(each) for each in itertools.islice(responses, 20)] == [[]] * 20


@pytest.mark.parametrize("wanted", [0.3, 2.3])
def test_progress_response_is_requested_at_the_given_time(cluster, monkeypatch, wanted):
    """The request is also on time if a regular probe comes before it."""
    (node,) = cluster.bootstrap(1).nodes
    monkeypatch.setattr(watch_stream, "_PROBE_INTERVAL", 2.0)
    with contextlib.closing(watch_stream.WatchStream(node.client_url, cluster.tls, 2)) as stream:
        responses = iter(stream)
        next(responses)
        stream.request_response_at(then := stream._last_request_at + wanted)
        while stream._last_request_at < then:
            assert stream._next_probe_at <= then
            next(responses)
        assert stream._next_probe_at == stream._last_request_at + 2.0


def test_frozen_member_ends_the_watch(cluster, monkeypatch):
    (node,) = cluster.bootstrap(1).nodes
    with watched(cluster.client(), node) as responses:
        next(responses)
        monkeypatch.setattr(watch_stream, "_TIMEOUT", 2.0)
        node.process.send_signal(signal.SIGSTOP)
        with pytest.raises(errors.UnreachableError, match=r"did not respond within 2\.0 s"):
            drain(responses)


def test_killed_member_ends_the_watch(cluster):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    with watched(client, node) as responses:
        next(responses)
        node.stop(signal.SIGKILL)
        with pytest.raises(errors.UnreachableError, match="cannot be reached"):
            drain(responses)
    with watched(client, node) as again, pytest.raises(errors.UnreachableError, match="refused"):
        next(again)


def test_loss_of_leader_ends_the_watch(cluster):
    node, other = cluster.bootstrap(2).nodes
    client = cluster.client(node)
    with watched(client, node) as responses:
        next(responses)
        other.stop(signal.SIGKILL)
        with pytest.raises(errors.NoQuorumError, match="no leader"):
            drain(responses)
    with watched(client, node) as again, pytest.raises(errors.NoQuorumError, match="no leader"):
        next(again)


def test_untrusted_certificate_ends_the_watch(cluster, tmp_path):
    (node,) = cluster.bootstrap(1).nodes
    ours, theirs = cluster.tls, signing.Authority(tmp_path / "theirs").issue("root")
    for tls, words in (
        (pem_files.TLSFiles(theirs.ca, ours.cert, ours.key), "its certificate is not trusted"),
        (pem_files.TLSFiles(ours.ca, theirs.cert, theirs.key), "cannot be reached"),
    ):
        with (
            watched(Client([node.client_url], tls), node) as responses,
            pytest.raises(errors.UnreachableError, match=words),
        ):
            next(responses)


def test_only_root_can_watch_with_auth(cluster):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    chain = ContinuityChecker(client.members().cluster_id, 1)
    cluster.etcdctl("user", "add", "root", "--interactive=false", "--new-user-password=x")
    cluster.etcdctl("user", "grant-role", "root", "root")
    cluster.etcdctl("auth", "enable")
    client.put("key", "x")
    with watched(client, node) as responses:
        assert next(filter(None, map(chain.decode_next, responses)))[0].key == b"key"
    stranger = Client([node.client_url], cluster.authority.issue("stranger"))
    with watched(stranger, node) as responses, pytest.raises(errors.GapError, match="cancelled"):
        chain.decode_next(next(responses))
