"""The published requirer library against the charm, in the same model and across models.

Each side runs in its own `ops.testing` state. `Pair.exchange` carries over what Juju would.
"""

from __future__ import annotations

import dataclasses
import importlib.util
import json
import pathlib
import subprocess
import sys
import uuid

import access_site
import pytest
import yaml
from ops import testing

from cluster.access.model import Refusal
from minijuju.testing import packing
from tls import certificate

ROOT = pathlib.Path(__file__).parents[3]
CHARM = ROOT / "tests/charms/requirer-v1"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore:The '.*' attribute with value .* was provided to the"),
]


@pytest.fixture(scope="module")
def requirer_module(tmp_path_factory):
    """The code of the test charm, with the library from the package index."""
    target = tmp_path_factory.mktemp("library")
    python = f"{sys.version_info.major}.{sys.version_info.minor}"
    try:
        packing.libraries(ROOT / "requirements/charm-data.txt", target, python)
    except (OSError, subprocess.SubprocessError) as error:
        pytest.skip(f"cannot install dpcharmlibs-interfaces: {error}")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "path", [*sys.path, str(target), str(CHARM / "src")])
        spec = importlib.util.spec_from_file_location("requirer_v1", CHARM / "src/charm.py")
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        yield module


class Pair:
    """The charm and a requirer on one relation."""

    def __init__(self, site: access_site.Site, charm: type, *, cross_model: bool):
        self.site, self.cross_model = site, cross_model
        meta, config = (
            yaml.safe_load((CHARM / name).read_text()) for name in ("metadata.yaml", "config.yaml")
        )
        self.context = testing.Context(charm, meta=meta, config=config, app_name="app")
        model = testing.Model(uuid=str(uuid.uuid4())) if cross_model else site.state.model
        name = f"remote-{uuid.uuid4().hex}" if cross_model else "app"
        self.id = site.relate(
            testing.Relation("etcd-client", remote_app_name=name, remote_model_uuid=model.uuid)
        )
        relation = testing.Relation(
            "etcd-client",
            id=self.id,
            remote_app_name="etcd",
            remote_model_uuid=site.state.model.uuid,
        )
        self.state = testing.State(leader=True, model=model, relations=[relation])

    @property
    def relation(self) -> testing.Relation:
        """The relation as the requirer sees it."""
        return self.state.get_relation(self.id)

    def send(self, tls) -> None:
        """Give the requirer a certificate, and run both sides until nothing changes."""
        on, first = self.context.on, not self.state.config
        config = {
            "prefix": "/app/",
            "certificate": tls.cert.read_text(),
            "key": tls.key.read_text(),
        }
        self.state = dataclasses.replace(self.state, config=config)
        self._run(on.relation_created(self.relation) if first else on.config_changed())
        for _ in range(4):
            if not self.exchange():
                return
        raise AssertionError("the two sides keep changing the relation")

    def exchange(self) -> bool:
        """Let the charm answer, and deliver the events. Return whether there were any."""
        site, on = self.site, self.context.on
        sent = dict(self.relation.local_app_data)
        site.relate(dataclasses.replace(site.state.get_relation(self.id), remote_app_data=sent))
        if not self.cross_model:  # The offering side cannot read a consumer's secrets.
            site.state, _ = self._share_secrets(self.state, site.state)
        site.settle()
        self.state, updated = self._share_secrets(site.state, self.state)
        changed = site.databag(self.id) != self.relation.remote_app_data
        if changed:
            relation = dataclasses.replace(self.relation, remote_app_data=site.databag(self.id))
            self.state = dataclasses.replace(self.state, relations=[relation])
            self._run(on.relation_changed(relation))
        for uri in updated:
            self._run(on.secret_changed(self.state.get_secret(id=uri)))
        return changed or bool(updated)

    def _run(self, event) -> None:
        self.state = self.context.run(event, self.state)

    def _share_secrets(self, owner, reader) -> tuple[testing.State, list[str]]:
        """Return the reader's state with the granted secrets, and the URIs of the updated ones."""
        known, updated = {each.id: each for each in reader.secrets}, []
        for secret in (each for each in owner.secrets if self.id in each.remote_grants):
            uri, content = secret.id, dict(secret.latest_content)
            if uri not in known:
                known[uri] = testing.Secret(content, id=uri)
            elif known[uri].latest_content != content:
                known[uri] = dataclasses.replace(known[uri], latest_content=content)
                updated.append(uri)
        return dataclasses.replace(reader, secrets=known.values()), updated

    def uses(self, user: str, tls) -> bool:
        """Return whether the requirer is active with this user and certificate."""
        fingerprint = certificate.fingerprint(tls.cert.read_bytes())
        return self.state.unit_status == testing.ActiveStatus(f"{user} {fingerprint[:8]}")


@pytest.fixture(params=[False, True], ids=["same-model", "cross-model"])
def pair(request, cluster, requirer_module, monkeypatch, tmp_path) -> Pair:
    monkeypatch.setattr(requirer_module.workload, "ROOT", tmp_path)
    site = access_site.Site(cluster, monkeypatch)
    return Pair(site, requirer_module.Requirer, cross_model=request.param)


def test_library_gets_access_and_renews(pair):
    site = pair.site
    first, second = site.certificate("app"), site.certificate("renamed")
    pair.send(first)
    assert pair.uses("app", first)
    assert [site.access(first, key) for key in ("/app/a", "/other")] == ["rw", "denied"]
    (request,) = json.loads(pair.relation.local_app_data["requests"])
    assert ("encryption-secret" in site.databag(pair.id)) is pair.cross_model
    assert bool(request["mtls-cert"]) is pair.cross_model
    assert "CERTIFICATE" not in str(pair.relation.local_app_data)

    pair.send(site.certificate("root"))
    assert pair.state.unit_status.message.startswith(str(int(Refusal.USER_TAKEN)))
    pair.send(first)
    assert pair.uses("app", first)

    pair.send(second)
    assert pair.uses("renamed", second)
    assert site.access(first, "/app/a") == site.access(second, "/app/a") == "rw"

    site.unrelate(pair.id)
    site.hook()
    assert site.users() == {"root"}
    assert not [each for each in site.state.secrets if "etcd-client" in (each.label or "")]
