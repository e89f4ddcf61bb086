"""The published requirer library against the charm, in the same model and across models.

Each side runs in its own `ops.testing` state. `Pair.exchange` carries over what Juju would. Like
Juju 3.6, it delivers no `secret-changed` across models. Within a model it delivers that event
after `relation-changed`, and only if the requirer has not refreshed the secret by then.
"""

import importlib.util
import json
import pathlib
import re
import subprocess
import sys
import time
import uuid

import access_site
import ops
import pytest
import yaml
from ops import testing

from cluster.access.model import Refusal
from cluster.model.rotation_record import RotationStage
from hook.context import client_endpoints
from minijuju.testing import packing
from relations import etcd_client
from support.any_record import replace
from tls import certificate, pem_files

ROOT = pathlib.Path(__file__).parents[3]
CHARM = ROOT / "tests/support/charms/requirer-v1"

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
        packing.locked_libraries(ROOT, "charm-data", target, python)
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
        self.paused = False  # The requirer runs no hook for the charm's answers.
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
        self.state = replace(self.state, config=config)
        self._run(on.relation_created(self.relation) if first else on.config_changed())
        self.settle()

    def suspend(self) -> None:
        """Hide the relation from the charm, as `juju suspend-relation` does."""
        self._suspended = self.site.state.get_relation(self.id)
        self.site.unrelate(self.id)
        self.site.settle()

    def resume(self) -> None:
        """Bring the relation back. The requirer sees the old answer before the charm runs."""
        self.site.relate(self._suspended)
        existing = {each.id for each in self.site.state.secrets}
        self.state = replace(
            self.state,
            relations=[replace(self.relation, local_unit_data={})],
            secrets=[each for each in self.state.secrets if each.id in existing],
        )
        if not self.paused:
            self._run(self.context.on.relation_created(self.relation))
            self._run(self.context.on.relation_changed(self.relation))
        self.settle()

    def settle(self) -> None:
        """Run both sides until nothing changes."""
        for _ in range(6):
            if not self.exchange():
                return
        raise AssertionError("the two sides keep changing the relation")

    def exchange(self) -> bool:
        """Let the charm answer, and deliver the events. Return whether there were any."""
        site, on = self.site, self.context.on
        sent = {
            "remote_app_data": dict(self.relation.local_app_data),
            "remote_units_data": {0: dict(self.relation.local_unit_data)},
        }
        site.relate(replace(site.state.get_relation(self.id), **sent))
        if not self.cross_model:  # The offering side cannot read a consumer's secrets.
            site.state, _ = self._share_secrets(self.state, site.state)
        site.settle()
        if self.paused:
            return False
        self.state, updated = self._share_secrets(site.state, self.state)
        changed = site.databag(self.id) != self.relation.remote_app_data
        if changed:
            relation = replace(self.relation, remote_app_data=site.databag(self.id))
            self.state = replace(self.state, relations=[relation])
            self._run(on.relation_changed(relation))
        for uri in () if self.cross_model else updated:
            secret = self.state.get_secret(id=uri)
            if secret.tracked_content != secret.latest_content:
                self._run(on.secret_changed(secret))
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
                known[uri] = replace(known[uri], latest_content=content)
                updated.append(uri)
        return replace(reader, secrets=known.values()), updated

    def uses(self, user: str, tls) -> bool:
        """Return whether the requirer is active with this user and certificate."""
        fingerprint = certificate.fingerprint(tls.cert.read_bytes())
        return self.state.unit_status == testing.ActiveStatus(f"{user} {fingerprint[:8]}")

    def access(self) -> str:
        """Return the access that the workload has with the files that the requirer gave it."""
        script = (self.site.folder / "workload/app/etcdctl").read_text()
        paths = re.findall(r"--(?:cacert|cert|key)=(\S+)", script)
        return self.site.access(pem_files.TLSFiles(*map(pathlib.Path, paths)), "/app/a")

    def rotate(self) -> None:
        """Run both sides for as long as a client CA rotation takes if nothing delays it."""
        for _ in range(6):
            self.settle()


@pytest.fixture(params=[False, True], ids=["same-model", "cross-model"])
def pair(request, cluster, requirer_module, monkeypatch) -> Pair:
    def get_secret(model, *, id=None, label=None):  # noqa: A002
        """Ignore a URI's fragment. Juju does so in `secrets.ParseURI`; `ops.testing` does not."""
        return original(model, id=id and id.partition("#")[0], label=label)

    original = ops.Model.get_secret
    monkeypatch.setattr(ops.Model, "get_secret", get_secret)
    monkeypatch.setattr(requirer_module.workload, "ROOT", cluster.folder / "workload")
    requirer_module.workload.ROOT.mkdir()
    site = access_site.Site(cluster, monkeypatch)
    return Pair(site, requirer_module.Requirer, cross_model=request.param)


cross_model = pytest.mark.parametrize("pair", [True], ids=["cross-model"], indirect=True)
NO_OVERLAP = {"authority-overlap": "0"}


def relation_secrets(site: access_site.Site) -> set[str]:
    return {each.id for each in site.state.secrets if "etcd-client" in (each.label or "")}


def finish_rotation(site: access_site.Site) -> None:
    time.sleep(1)  # The action records its time in whole seconds.
    site.action("finish-rotation")


def test_requirer_gets_access_and_renews_its_certificate(pair):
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
    assert len(relation_secrets(site)) == (3 if pair.cross_model else 0)


def test_client_survives_renewal_and_ca_rotation(pair):
    site = pair.site
    first, second = site.certificate("app"), site.certificate("app")
    site.configure(**NO_OVERLAP)
    pair.send(first)
    pair.send(second)
    assert pair.uses("app", second)
    assert (pair.access(), site.access(first, "/app/a")) == ("rw", "untrusted")

    old_ca = site.cluster.tls.ca.read_bytes()
    site.start_rotation()
    pair.rotate()
    assert not site.rotations and old_ca not in site.cluster.tls.ca.read_bytes()
    assert pair.access() == "rw"


@cross_model
@pytest.mark.parametrize("ended_by", ["client", "operator"])
def test_old_certificate_works_past_overlap_until_requirer_confirms_new_one(pair, ended_by):
    site = pair.site
    first, second = site.certificate("app"), site.certificate("app")
    site.configure(**NO_OVERLAP)
    pair.send(first)
    pair.paused = True
    pair.send(second)
    site.settle()
    assert pair.uses("app", first) and pair.access() == "rw"
    assert f"etcd-client:{pair.id}" in site.status.notice
    assert "`juju run etcd/leader finish-rotation`" in site.status.notice

    if ended_by == "operator":
        finish_rotation(site)
    pair.paused = ended_by == "operator"
    pair.settle()
    assert (site.access(first, "/app/a"), site.access(second, "/app/a")) == ("untrusted", "rw")
    assert not site.status.notice


@cross_model
def test_ca_rotation_waits_for_requirer_to_confirm(pair):
    site = pair.site
    site.configure(**NO_OVERLAP)
    pair.send(site.certificate("app"))
    pair.paused = True
    site.start_rotation()
    pair.rotate()
    assert [each.stage for each in site.rotations] == [RotationStage.MIGRATE_CLIENTS]
    assert f"etcd-client:{pair.id}" in site.rotation_notes[0]
    assert pair.access() == "rw"

    pair.paused = False
    pair.rotate()
    assert not site.rotations and pair.access() == "rw"


@cross_model
def test_renewal_is_applied_when_endpoints_change_in_same_hook(pair, monkeypatch):
    """The library emits only `endpoints_changed` if the endpoints change in the same hook."""
    site = pair.site
    pair.send(site.certificate("app"))
    pair.paused = True
    pair.send(site.certificate("app"))
    monkeypatch.setattr(client_endpoints, "client_urls", lambda *_: ("https://etcd.lan:2379",))
    pair.context.emitted_events.clear()
    pair.paused = False
    pair.settle()
    kinds = [event.handle.kind for event in pair.context.emitted_events]
    assert [kind for kind in kinds if not kind.startswith("etcd_client")] == [
        "endpoints_changed",
        "authentication_updated",
    ]


@cross_model
def test_requirer_regains_access_after_ca_rotation_during_suspension(pair):
    site = pair.site
    site.configure(**NO_OVERLAP)
    pair.send(site.certificate("app"))
    pair.suspend()
    assert pair.access() == "untrusted"
    site.start_rotation()
    for _ in range(6):
        site.settle()
    assert not site.rotations

    pair.resume()
    assert (pair.access(), site.status.problem) == ("rw", None)
    assert len(relation_secrets(site)) == 3


@cross_model
def test_unchanged_request_keeps_its_secrets_through_suspension(pair):
    pair.send(pair.site.certificate("app"))
    before = relation_secrets(pair.site)
    pair.suspend()
    pair.paused = True
    pair.resume()
    assert (pair.access(), relation_secrets(pair.site)) == ("rw", before)


@cross_model
def test_relation_that_lost_its_key_is_told_to_relate_again(pair, requirer_module, monkeypatch):
    monkeypatch.setattr(etcd_client, "MAX_RESUMABLE", 1)
    site, tls = pair.site, pair.site.certificate("app")
    newer = Pair(site, requirer_module.Requirer, cross_model=True)
    newer.send(tls)
    newer.suspend()
    pair.send(tls)
    pair.suspend()
    assert len(relation_secrets(site)) == 3

    newer.paused = True
    newer.resume()
    assert f"`juju remove-relation {newer.id}`" in site.status.problem.message
    pair.resume()
    assert pair.access() == "rw"
