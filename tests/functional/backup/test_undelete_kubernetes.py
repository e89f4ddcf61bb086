"""Undeleting a namespace and reverting objects, with a real Kubernetes control plane."""

import itertools
import time

import archive_site
import pytest

from backup.admin.undelete.procedure import Site
from commands.backups import undelete
from errors import BackupError
from support import control_plane
from support.sample_namespace import SampleNamespace

pytestmark = pytest.mark.slow

SETTLE = 10.0  # seconds in which the controllers react to restored objects


@pytest.fixture
def site(tmp_path, authority, local):
    control_plane.install()
    made = archive_site.Site(tmp_path, authority, local)
    yield made
    made.close()


def kubernetes(site, encrypted="secrets"):
    member = site.member
    folder = site.folder / "kubernetes"
    return control_plane.running(folder, [member.endpoint], member.config.server_tls, encrypted)


def run(site, **parameters):
    where = Site(site.member.client, lambda: site.operations, site.folder / "work")
    return undelete.run(where, undelete.UndeleteRequest(namespace="shop", **parameters)).data


def test_undelete_restores_whole_namespace(site):
    site.start_archiver(site.back_up())
    with kubernetes(site) as plane:
        shop, neighbour = SampleNamespace(plane, "shop"), SampleNamespace(plane, "shop-2", 1)
        neighbour.begin_deletion()
        began = shop.begin_deletion()
        with pytest.raises(BackupError, match="kubectl describe namespace shop"):
            run(site, revision=began - 1, confirm=True)
        shop.await_deletion()
        neighbour.await_deletion()

        assert run(site, revision=began + 30)["better-revision"] == str(began - 1)
        done = run(site, confirm=True)
        assert (done["revision"], done["restored"]) == (str(began - 1), len(shop.original))
        assert done["skipped-counts"].keys() == {"transient"} and "warning" not in done
        # A watch that is resumed within a revision would miss the other objects of that revision.
        pods = [site.online.get(f"/registry/pods/shop/{name}") for name in shop.pod_names()]
        assert len({pod.create_revision for pod in pods}) == len(pods) > 1
        shop.assert_intact(SETTLE)
        assert not plane.exists("/api/v1/namespaces/shop-2")

        # Repeat the undelete, this time from the archive.
        began = shop.begin_deletion()
        shop.await_deletion()
        site.online.compact(site.online.revision())
        assert run(site, confirm=True)["revision"] == str(began - 1)
        shop.assert_intact(SETTLE)


def test_undelete_by_prefix_restores_whole_namespace(site):
    where = Site(site.member.client, lambda: site.operations, site.folder / "work")
    with kubernetes(site) as plane:
        shop = SampleNamespace(plane, "shop", 2)
        shop.begin_deletion()
        shop.await_deletion()
        undelete.run(where, undelete.UndeleteRequest("/registry/", confirm=True))
        shop.assert_intact(SETTLE)


@pytest.mark.parametrize("encrypted", ["secrets", "configmaps"])
def test_watchers_see_each_change_of_a_revert(site, encrypted):
    path = "/api/v1/namespaces/shop/configmaps"

    def write(name, value, method="PUT"):
        body = {"metadata": {"name": name}, "data": {"value": value}}
        written = plane.request(method, f"{path}/{name}" if method == "PUT" else path, body)
        return written["metadata"]["resourceVersion"]

    def read():
        items = plane.request("GET", path)["items"]
        return {each["metadata"]["name"]: each["data"].get("value") for each in items}

    def take(events, count):
        found = [
            (e["type"], e["object"]["metadata"], e["object"]["data"])
            for e in itertools.islice(events, count)
        ]
        # A watch that is resumed within a revision would miss the other objects of that revision.
        assert len({metadata["resourceVersion"] for _, metadata, _ in found}) == count
        return [(kind, metadata["name"], data["value"]) for kind, metadata, data in found]

    def confirm(preview, undo=False):
        given = dict(word[2:].split("=") for word in preview["run"].split() if "=" in word)
        return run(
            site,
            revision=int(given["revision"]),
            until=int(given["until"]),
            overwrite=True,
            undo=undo,
            confirm=True,
        )

    with kubernetes(site, encrypted) as plane:
        plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": "shop"}})
        plane.wait_for("the controllers", lambda: plane.exists(f"{path}/kube-root-ca.crt"))
        for name in ("a", "b", "c", "gone", "fixed", "replaced"):
            good = write(name, "good", "POST")
        for name in ("a", "b", "c", "fixed"):
            write(name, "bad")
        for name in ("gone", "replaced"):
            plane.request("DELETE", f"{path}/{name}")
        for name in ("replaced", "new"):
            write(name, "theirs", "POST")
        preview = run(site, revision=int(good), overwrite=True)
        assert [key.rpartition("/")[2] for key in preview["keys"]] == [*"abc", "fixed", "gone"]

        with plane.watch(path, write("fixed", "theirs")) as events:
            done = confirm(preview)
            reverted = [("MODIFIED", name, "good") for name in "abc"]
            assert take(events, 4) == [*reverted, ("ADDED", "gone", "good")]
            assert done["skipped-counts"] == {"written-later": 1, "created": 2}
            assert read() == {
                **dict.fromkeys([*"abc", "gone"], "good"),
                **dict.fromkeys(["fixed", "replaced", "new"], "theirs"),
                "kube-root-ca.crt": None,
            }
            write("a", "edited")  # The API server can go on from a reverted object.
            assert take(events, 1) == [("MODIFIED", "a", "edited")]
            confirm(preview, undo=True)
            undone = [("MODIFIED", name, "bad") for name in "cb"]
            assert take(events, 3) == [("DELETED", "gone", "good"), *undone]


def test_undelete_reports_reused_addresses_and_garbage_collected_objects(site):
    roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"

    def create(path, name, owner=None, **fields):
        owners = []
        if owner:
            owners = [{key: owner[key] for key in ("apiVersion", "kind")}]
            owners[0] |= {key: owner["metadata"][key] for key in ("name", "uid")}
        metadata = {"name": name, "ownerReferences": owners}
        return plane.request("POST", path, {"metadata": metadata, **fields})

    with kubernetes(site) as plane:
        namespace = create("/api/v1/namespaces", "shop")
        create(roles, "shop-viewer", create(roles, "shop-admin", namespace))
        create(roles, "unrelated")
        spec = {"type": "NodePort", "clusterIP": "10.96.0.77"}
        spec["ports"] = [{"port": 80, "nodePort": 30077}]
        create("/api/v1/namespaces/shop/services", "web", spec=spec)
        create("/api/v1/namespaces/shop/services", "free", spec={"ports": [{"port": 80}]})
        for path in ("/api/v1/namespaces/shop", f"{roles}/unrelated"):
            plane.request("DELETE", path)
        plane.wait_for("the garbage collector", lambda: not plane.exists(f"{roles}/shop-viewer"))
        create("/api/v1/namespaces/default/services", "newcomer", spec=spec)

        for result in (run(site), run(site, confirm=True)):
            assert result["conflicts"] == [
                {"service": "shop/web", "address": address, "taken-by": "default/newcomer"}
                for address in ("cluster IP 10.96.0.77", "node port 30077")
            ]
            keys = ["/registry/clusterroles/shop-admin", "/registry/clusterroles/shop-viewer"]
            assert result["collected"] == keys
            for name in ("shop/web", "default/newcomer", "10.96.0.77", "30077", *keys):
                assert name in result["warning"]

        where = Site(site.member.client, lambda: site.operations, site.folder / "work")
        revision = int(result["revision"])
        undelete.run(
            where, undelete.UndeleteRequest(include=keys, revision=revision, confirm=True)
        )
        time.sleep(SETTLE)
        assert plane.exists(f"{roles}/shop-admin") and plane.exists(f"{roles}/shop-viewer")


def test_undelete_restores_whole_encrypted_namespace(site):
    with kubernetes(site, encrypted="*.*") as plane:
        shop = SampleNamespace(plane, "shop")
        began = shop.begin_deletion()
        shop.await_deletion()
        with pytest.raises(BackupError, match="encrypted"):
            run(site, confirm=True)
        assert "encrypted" in run(site, revision=began - 1, confirm=True)["warning"]
        shop.assert_intact(SETTLE)
