"""The client's gRPC transport against real etcd: reconnection, timeouts, TLS and processes."""

import datetime
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import time

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from msgspec import structs

import errors
from etcd.client.api import Client
from functional import signing
from support.any_record import replace
from tls import ca
from tls.pem_files import TLSFiles

SOURCES = pathlib.Path(errors.__file__).resolve().parent
PRELUDE = """
import pathlib, subprocess, sys, threading
from etcd.client.api import Client
from tls.pem_files import TLSFiles
url, tls = sys.argv[1], TLSFiles(*map(pathlib.Path, sys.argv[2:]))
"""


def run_script(cluster, script: str, **environment: str) -> str:
    """Run Python code in a new process, with `url` and `tls` defined, and return its output."""
    arguments = [cluster.nodes[0].client_url, *structs.astuple(cluster.tls)]
    done = subprocess.run(
        [sys.executable, "-c", PRELUDE + script, *arguments],
        cwd=SOURCES, env={"PATH": "/usr/bin:/bin", **environment},
        capture_output=True, text=True, timeout=120, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def freeze(node) -> None:
    node.process.send_signal(signal.SIGSTOP)
    threads = pathlib.Path(f"/proc/{node.process.pid}/task")
    while not all("\nState:\tT" in (t / "status").read_text() for t in threads.iterdir()):
        time.sleep(0.01)  # The signal reaches one thread after another.


def test_client_reconnects_without_back_off(cluster):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    assert client.put_if_unchanged("/a", "1", 0)
    node.stop(signal.SIGKILL)
    for _ in range(10):
        with pytest.raises(errors.UnreachableError) as failed:
            client.put_if_unchanged("/b", "1", 0)
        assert not failed.value.sent
    node.start()
    cluster.await_healthy()
    assert client.put_if_unchanged("/b", "1", 0) and not client.put_if_unchanged("/b", "1", 0)


def test_idle_client_survives_a_restart(cluster):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client()
    revision = client.put("/a", "1")
    node.stop()
    node.start()
    cluster.await_healthy()
    assert client.revision() == revision


@pytest.mark.slow
def test_error_type_changes_as_members_are_lost(cluster):
    cluster.bootstrap(3)
    cluster.nodes[0].stop(signal.SIGKILL)
    patient = cluster.client(timeout=20)  # An election may be needed.
    assert [m.healthy for m in patient.observe().members] == [False, True, True]
    lease = patient.grant(600)
    client = cluster.client(timeout=3)
    assert "connection refused" in client.statuses()[0].error
    cluster.nodes[1].stop(signal.SIGKILL)
    cluster.await_no_leader(cluster.nodes[2])
    for request in (client.members, client.auth_enabled, lambda: client.keep_alive(lease)):
        with pytest.raises(errors.NoQuorumError):
            request()
    cluster.nodes[2].stop(signal.SIGKILL)
    with pytest.raises(errors.UnreachableError):
        client.members()


def test_frozen_member_times_out(cluster):
    (node,) = cluster.bootstrap(1).nodes
    client = cluster.client(timeout=1)
    client.status()
    freeze(node)
    for _ in ("on the open connection", "on a new connection"):
        with pytest.raises(errors.UnreachableError, match=r"did not respond within 1\.0 s"):
            client.members()
    node.process.send_signal(signal.SIGCONT)
    cluster.await_healthy()
    assert client.members()


def test_transaction_skips_an_unresponsive_endpoint(cluster):
    (node,) = cluster.bootstrap(1).nodes
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoints = [f"127.0.0.1:{silent.getsockname()[1]}", node.client_url]
        with Client(endpoints, cluster.tls, timeout=4) as client:
            assert client.put_if_unchanged("/a", "1", 0)


def test_conditional_writes_and_leases_work(cluster):
    client = cluster.bootstrap(1).client()
    lease = client.grant(600)
    revision = client.put_if_unchanged("/a", "1", 0, lease)
    assert not client.delete_if_unchanged("/a", revision - 1)
    assert client.keep_alive(lease) == 600
    assert client.delete_if_unchanged("/a", revision)
    client.revoke(lease)
    client.revoke(lease)
    assert client.keep_alive(lease) == 0


def test_polling_auth_status_writes_no_raft_entry(cluster):
    client = cluster.bootstrap(1).client()
    assert not client.auth_enabled()
    before = client.status().raft_index
    assert not any(client.auth_enabled() for _ in range(20))
    # A new cluster writes a few raft entries by itself.
    assert client.status().raft_index - before < 10


def test_client_reloads_replaced_certificates(cluster, tmp_path):
    (node,) = cluster.bootstrap(1).nodes
    files = signing.Authority(tmp_path / "previous").issue("root")
    with Client([node.client_url], files) as client:
        with pytest.raises(errors.UnreachableError, match="not trusted"):
            client.revision()
        for new, old in zip(*map(structs.astuple, (cluster.tls, files)), strict=True):
            shutil.copyfile(new, old)
        assert client.revision() and client.metrics(node.client_url)


def test_unusable_tls_files_raise_charm_error(cluster, tmp_path):
    (node,) = cluster.bootstrap(1).nodes
    (tmp_path / "empty").write_bytes(b"")
    (tmp_path / "garbage").write_bytes(b"not PEM")
    for name in ("missing", "empty", "garbage"):
        for field in ("ca", "cert", "key"):
            files = replace(cluster.tls, **{field: tmp_path / name})
            with Client([node.client_url], files) as client:
                for request in (client.revision, client.cluster_version):
                    with pytest.raises(errors.UnreachableError):
                        request()


@pytest.mark.parametrize(
    "make_key",
    [
        lambda: rsa.generate_private_key(65537, 2048),
        lambda: ec.generate_private_key(ec.SECP521R1()),
        ed25519.Ed25519PrivateKey.generate,
    ],
    ids=["rsa", "p521", "ed25519"],
)
def test_intermediate_ca_is_trusted_without_its_root(cluster, tmp_path, make_key):
    """Some certificate providers send their intermediate CA without the root above it."""
    node, key = cluster.bootstrap(1).nodes[0], make_key()
    name = x509.Name.from_rfc4514_string("CN=intermediate")
    leaf = x509.load_pem_x509_certificate(node.tls.cert.read_bytes())
    alt_names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    root = serialization.load_pem_private_key(ca.CA.create("root").key, None)

    def sign(subject, public_key, issuer, signer, extension) -> bytes:
        now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
        builder = x509.CertificateBuilder(issuer, subject, public_key, 1, now - day, now + day)
        digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()
        signed = builder.add_extension(extension, critical=False).sign(signer, digest)
        return signed.public_bytes(serialization.Encoding.PEM)

    root_name = x509.Name.from_rfc4514_string("CN=root")
    trusted, served = tmp_path / "intermediate.pem", node.folder / "served.pem"
    trusted.write_bytes(
        sign(name, key.public_key(), root_name, root, x509.BasicConstraints(True, 0))
    )
    served.write_bytes(sign(leaf.subject, leaf.public_key(), name, key, alt_names))
    node.stop()
    node.start(server_tls=replace(node.tls, cert=served))
    with Client([node.client_url], TLSFiles(trusted, cluster.tls.cert, cluster.tls.key)) as client:
        node.member.await_healthy(client, lambda: None)
        assert client.revision() and client.metrics(node.client_url)


def test_proxy_variables_are_ignored(cluster):
    cluster.bootstrap(1)
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        address = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        names = ("grpc_proxy", "https_proxy", "http_proxy", "HTTPS_PROXY")
        script = "client = Client([url], tls); client.revision(); client.metrics(url)"
        run_script(cluster, script, **dict.fromkeys(names, address))
        proxy.setblocking(False)
        with pytest.raises(BlockingIOError):
            proxy.accept()


def test_subprocesses_can_start_while_requests_run(cluster):
    cluster.bootstrap(1)
    script = """
client = Client([url], tls)
reads = threading.Thread(target=lambda: [client.revision() for _ in range(300)])
reads.start()
for _ in range(300):
    subprocess.run(["true"], check=True)
reads.join()
"""
    run_script(cluster, script)


def test_client_leaves_no_python_threads(cluster):
    """A thread that is still running would delay the exit of a hook."""
    cluster.bootstrap(1)
    script = """
client = Client([url], tls)
client.observe()
client.keep_alive(client.grant(60))
print(threading.active_count())
"""
    assert run_script(cluster, script) == "1\n"
