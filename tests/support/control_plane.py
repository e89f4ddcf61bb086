"""A real kube-apiserver and kube-controller-manager on loopback, in front of a given etcd."""

from __future__ import annotations

import base64
import contextlib
import http.client
import json
import os
import pathlib
import ssl
import subprocess
import time
from typing import TYPE_CHECKING, Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from etcd.server import temporary
from functional import signing
from support import conda_forge

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from tls.pem_files import TLSFiles

VERSION = "1.34.3"
_TIMEOUT = 300.0  # seconds for any Kubernetes operation on a busy machine
_LOG_LINES = 25  # lines of each program's log to show after a timeout


def install() -> pathlib.Path:
    """Return the directory with the programs. Install them from conda-forge, or skip the test."""
    return conda_forge.install(f"kubernetes-{VERSION}", f"kubernetes-server={VERSION}")


class ControlPlane:
    """The two programs, and a minimal API client. There are no nodes, so Pods stay pending."""

    def __init__(self, folder: pathlib.Path) -> None:
        self._programs = install()
        self._folder = folder
        self._tls = signing.Authority(folder, "kubernetes").issue("kubernetes")
        self._context = ssl.create_default_context(cafile=self._tls.ca)
        self._context.load_cert_chain(self._tls.cert, self._tls.key)
        (self._port,) = temporary.free_ports(1)
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(
        self,
        endpoints: Sequence[str],
        etcd: TLSFiles,
        encrypted: str,
        controllers: bool,
        flags: Sequence[str] = (),
    ) -> None:
        """Start the API server and, if asked for, the controllers. Wait until they work."""
        signing_key = self._write("service-accounts.key", _new_private_key())
        self._start(
            "kube-apiserver",
            f"--etcd-servers={','.join(endpoints)}",
            f"--etcd-cafile={etcd.ca}",
            f"--etcd-certfile={etcd.cert}",
            f"--etcd-keyfile={etcd.key}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",  # the reconciler rejects a loopback address
            f"--secure-port={self._port}",
            f"--tls-cert-file={self._tls.cert}",
            f"--tls-private-key-file={self._tls.key}",
            f"--client-ca-file={self._tls.ca}",
            "--service-account-issuer=https://127.0.0.1",
            f"--service-account-key-file={signing_key}",
            f"--service-account-signing-key-file={signing_key}",
            "--service-cluster-ip-range=10.96.0.0/16",
            f"--encryption-provider-config={self._encryption_config(encrypted)}",
            *flags,
        )
        self.wait_for("the API server", lambda: self.exists("/readyz"))
        if not controllers:
            return
        self._start(
            "kube-controller-manager",
            f"--kubeconfig={self._kubeconfig()}",
            "--secure-port=0",
            "--leader-elect=false",  # on a busy machine, it would lose its lease and exit
            f"--root-ca-file={self._tls.ca}",
            f"--service-account-private-key-file={signing_key}",
            "--kube-api-qps=200",
            f"--flex-volume-plugin-dir={self._folder / 'volume-plugins'}",
        )
        account = "/api/v1/namespaces/default/serviceaccounts/default"
        self.wait_for("the controllers", lambda: self.exists(account))

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()
            process.wait()

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Send a request that must succeed, and return the decoded response."""
        status, text = self._send(method, path, body)
        assert status < 300, f"{method} {path}: {status} {text}"
        return json.loads(text)

    @contextlib.contextmanager
    def watch(self, path: str, since: str) -> Iterator[Iterator[Any]]:
        """Watch a collection from a resource version, and yield an iterator over the events."""
        with contextlib.closing(self._connect()) as connection:
            connection.request("GET", f"{path}?watch=true&resourceVersion={since}")
            with connection.getresponse() as response:
                assert response.status == 200, response.read()
                yield map(json.loads, response)

    def exists(self, path: str) -> bool:
        try:
            return self._send("GET", path)[0] == 200
        except OSError:
            return False

    def wait_for(self, what: str, check: Callable[[], object]) -> None:
        deadline = time.monotonic() + _TIMEOUT
        while not check():
            running = all(process.poll() is None for process in self._processes.values())
            assert running and time.monotonic() < deadline, f"waiting for {what}\n{self.logs()}"
            time.sleep(0.5)

    def logs(self) -> str:
        """Return the end of each program's log."""
        texts = ((self._folder / f"{name}.log").read_text() for name in self._processes)
        return "\n\n".join("\n".join(text.splitlines()[-_LOG_LINES:]) for text in texts)

    def list_namespace(self, namespace: str) -> dict[str, dict[str, Any]]:
        """Return the metadata of a namespace and of every object in it, by `resource/name`."""
        found = {"namespace": self.request("GET", f"/api/v1/namespaces/{namespace}")["metadata"]}
        groups = self.request("GET", "/apis")["groups"]
        for api in (
            "/api/v1",
            *(f"/apis/{g['preferredVersion']['groupVersion']}" for g in groups),
        ):
            for resource in self.request("GET", api)["resources"]:
                if resource["namespaced"] and "list" in resource["verbs"]:
                    name = resource["name"]
                    for item in self.request("GET", f"{api}/namespaces/{namespace}/{name}")[
                        "items"
                    ]:
                        found[f"{name}/{item['metadata']['name']}"] = item["metadata"]
        return found

    def _connect(self) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(
            "127.0.0.1", self._port, context=self._context, timeout=_TIMEOUT
        )

    def _send(self, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        with contextlib.closing(self._connect()) as connection:
            payload = None if body is None else json.dumps(body)
            connection.request(method, path, payload, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read()

    def _start(self, program: str, *flags: str) -> None:
        with (self._folder / f"{program}.log").open("w") as log:
            self._processes[program] = subprocess.Popen(
                [self._programs / program, *flags], stdout=log, stderr=log, env={}
            )

    def _write(self, name: str, text: str) -> pathlib.Path:
        (self._folder / name).write_text(text)
        return self._folder / name

    def _encryption_config(self, resource: str) -> pathlib.Path:
        key = {"name": "test", "secret": base64.b64encode(os.urandom(32)).decode()}
        config = {
            "apiVersion": "apiserver.config.k8s.io/v1",
            "kind": "EncryptionConfiguration",
            "resources": [{"resources": [resource], "providers": [{"aescbc": {"keys": [key]}}]}],
        }
        return self._write("encryption.json", json.dumps(config))

    def _kubeconfig(self) -> pathlib.Path:
        tls, url = self._tls, f"https://127.0.0.1:{self._port}"
        user = {"client-certificate": str(tls.cert), "client-key": str(tls.key)}
        cluster = {"server": url, "certificate-authority": str(tls.ca)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": user}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        return self._write("kubeconfig.json", json.dumps(config))


@contextlib.contextmanager
def running(
    folder: pathlib.Path,
    endpoints: Sequence[str],
    etcd: TLSFiles,
    encrypted: str = "secrets",
    *,
    controllers: bool = True,
) -> Iterator[ControlPlane]:
    """Run a control plane that encrypts one resource at rest, or all with `*.*`."""
    plane = ControlPlane(folder)
    try:
        plane.start(endpoints, etcd, encrypted, controllers)
        yield plane
    finally:
        plane.stop()


def _new_private_key() -> str:
    return (
        ec.generate_private_key(ec.SECP256R1())
        .private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
        .decode()
    )
