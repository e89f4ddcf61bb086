"""A Kubernetes namespace with a typical application, to be deleted and undeleted."""

from __future__ import annotations

import base64
import time
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from support.control_plane import ControlPlane

_APPLICATIONS, _REPLICAS = 20, 3
_CUSTOM_API = "/apis/example.com/v1"
_DEFINITION = {
    "metadata": {"name": "widgets.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": {"type": "object"}},
            }
        ],
    },
}
_DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"


class SampleNamespace:
    """Deployments, Services, Secrets and custom resources, with what the controllers add to them.

    Attributes:
        name: the namespace's name.
        original: the UID of each object by `resource/name`, without events and leases.
    """

    def __init__(self, plane: ControlPlane, name: str, applications: int = _APPLICATIONS) -> None:
        """Create the objects, and wait until the controllers have created theirs."""
        self._plane, self.name = plane, name
        self._path = f"/api/v1/namespaces/{name}"
        if not plane.exists(f"{_CUSTOM_API}/widgets"):
            plane.request("POST", _DEFINITIONS, _DEFINITION)
            plane.wait_for("the custom resource", lambda: plane.exists(f"{_CUSTOM_API}/widgets"))
        plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
        self._create("/apis/coordination.k8s.io/v1", "leases", "leader")
        for number in range(applications):
            self._create_application(f"app-{number}")
        # An application has a widget, Secret, Service, Endpoints, EndpointSlice, Deployment,
        # ReplicaSet and Pods. The namespace has itself, a ServiceAccount and a ConfigMap.
        expected = applications * (7 + _REPLICAS) + 3
        plane.wait_for(f"{expected} objects", lambda: len(self.uids()) == expected)
        self.original = self.uids()

    def uids(self) -> dict[str, str]:
        """Return the UIDs of the objects that exist and are not being deleted."""
        return {
            name: metadata["uid"]
            for name, metadata in self._plane.list_namespace(self.name).items()
            if not name.startswith(("events/", "leases/")) and "deletionTimestamp" not in metadata
        }

    def pod_names(self) -> list[str]:
        return [name.removeprefix("pods/") for name in self.original if name.startswith("pods/")]

    def begin_deletion(self) -> int:
        """Request the deletion of the namespace. Return the revision of that write."""
        return int(self._plane.request("DELETE", self._path)["metadata"]["resourceVersion"])

    def await_deletion(self) -> None:
        self._plane.wait_for("the deletion", lambda: not self._plane.exists(self._path))

    def assert_intact(self, seconds: float) -> None:
        """Check that every object is back with its UID, both now and after some seconds."""
        for pause in (0, seconds):
            time.sleep(pause)
            now = self.uids()
            lost = [name for name, uid in self.original.items() if now.get(name) != uid]
            assert not lost, f"lost after {pause} s: {lost}\n{self._plane.logs()}"
        assert now == self.original, f"surplus objects: {now.keys() - self.original.keys()}"
        secret = self._plane.request("GET", f"{self._path}/secrets/app-0")
        assert base64.b64decode(secret["data"]["password"]) == b"app-0"
        address = self._plane.request("GET", f"{self._path}/services/app-0")["spec"]["clusterIP"]
        assert self._plane.exists(f"/apis/networking.k8s.io/v1/ipaddresses/{address}")

    def _create_application(self, name: str) -> None:
        widget = self._create(
            _CUSTOM_API, "widgets", name, apiVersion="example.com/v1", kind="Widget"
        )
        owner = {key: widget[key] for key in ("apiVersion", "kind")}
        owner |= {"name": name, "uid": widget["metadata"]["uid"]}
        self._create("/api/v1", "secrets", name, [owner], stringData={"password": name})
        labels = {"app": name}
        self._create(
            "/api/v1", "services", name, spec={"selector": labels, "ports": [{"port": 80}]}
        )
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "a", "image": "a"}]},
        }
        spec = {"replicas": _REPLICAS, "selector": {"matchLabels": labels}, "template": pod}
        self._create("/apis/apps/v1", "deployments", name, spec=spec)

    def _create(self, api: str, resource: str, name: str, owners: Any = (), **fields: Any) -> Any:
        body = {"metadata": {"name": name, "ownerReferences": owners}, **fields}
        return self._plane.request("POST", f"{api}/namespaces/{self.name}/{resource}", body)
