"""Undeleting a namespace, with a real Kubernetes control plane, etcd and archiver."""

from __future__ import annotations

import archive_site
import pytest

from backup.admin.operations import BackupError
from backup.admin.undelete.procedure import Site
from commands import undelete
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
    return undelete.run(where, undelete.Request(namespace="shop", **parameters)).data


def test_namespace_comes_back_whole(site):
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
        shop.assert_intact(SETTLE)
        assert not plane.exists("/api/v1/namespaces/shop-2")

        # The same again, from the archive. Many objects now share a creation revision.
        began = shop.begin_deletion()
        shop.await_deletion()
        site.online.compact(site.online.revision())
        assert run(site, confirm=True)["revision"] == str(began - 1)
        shop.assert_intact(SETTLE)


def test_encrypted_namespace_comes_back_whole(site):
    with kubernetes(site, encrypted="*.*") as plane:
        shop = SampleNamespace(plane, "shop")
        began = shop.begin_deletion()
        shop.await_deletion()
        with pytest.raises(BackupError, match="encrypted"):
            run(site, confirm=True)
        assert "encrypted" in run(site, revision=began - 1, confirm=True)["warning"]
        shop.assert_intact(SETTLE)
