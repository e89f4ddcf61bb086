"""Applications on `etcd-client`, in both versions of the interface. The tests run in order."""

import contextlib
import json
from typing import TYPE_CHECKING

import pytest
from cluster_under_test import Cluster, eventually
from requirers import (
    APPLICATION_CA,
    CHARMS,
    DB_ETCDCTL,
    ROOT,
    await_in_use,
    await_status,
    etcdctl,
    install,
    listed,
    new_certificate,
)

from cluster.access.model import Refusal
from etcd.client.api import Client
from minijuju.machines import image
from minijuju.testing import packing
from tls import pem_files

if TYPE_CHECKING:
    from collections.abc import Iterator

MACHINES = {"old": "1", "new": "2", "consumer": "0"}
"""The machine of each application. `old` speaks version 0, and `new` speaks version 1."""
REQUIRERS = ("old", "new")
WRITER = """#!/bin/sh
# Write twice a second, over a new connection. A write fails if no member accepts it.
cd "/var/lib/$1" && shift
: > writes
until [ -e stop ]; do
    result=failed
    for member in "$@"; do
        if MEMBER=$member ./etcdctl --command-timeout=3s put "/${PWD##*/}/load" 1 2> error; then
            result=written && break
        fi
        cat error >> writes
    done
    echo $result >> writes
    sleep 0.5
done
rm stop
"""
REJECTIONS = ("permission denied", "bad certificate", "unknown certificate", "x509")


@pytest.fixture(scope="module")
def cluster(juju, etcd_charm, pack_charm, on_minijuju, tmp_path_factory) -> Cluster:
    """Three units with an application on `db`, and two requirers that are not related yet."""
    juju.deploy(etcd_charm, "etcd", num_units=3)
    python = "3.12"
    if on_minijuju:
        python = (image.ensure() / "usr/bin/python3").readlink().name.removeprefix("python")
    target = tmp_path_factory.mktemp("library")
    library = packing.locked_libraries(ROOT, "charm-data", target, python)
    for app, name, files in (("old", "v0", packing.vendored()), ("new", "v1", library)):
        config = {"prefix": f"/{app}/", **new_certificate(app)}
        charm = pack_charm(CHARMS / f"requirer-{name}", files=files)
        juju.deploy(charm, app, to=MACHINES[app], config=config)
    # Disable the consumer's own writer: it uses the JSON gateway, which authentication blocks.
    consumer = pack_charm(
        CHARMS / "consumer", files={"src/write.py": "import signal\nsignal.pause()"}
    )
    juju.deploy(consumer, "consumer", to=MACHINES["consumer"])
    juju.integrate("consumer:db", "etcd:db")
    cluster = Cluster(juju).wait_healthy(3)
    await_status(cluster, "consumer", "active")
    install(cluster, "consumer", "etcdctl", DB_ETCDCTL)
    return cluster


@contextlib.contextmanager
def no_failed_write(cluster: Cluster, *apps: str) -> Iterator[None]:
    """Assert that these applications can write throughout the block.

    A member that is restarting may fail a request. No member may reject the credentials.
    """
    members = " ".join(cluster.endpoints())
    for app in apps:
        install(cluster, app, "writer", WRITER)
        command = (
            f"systemd-run --collect --unit=writer-{app} /var/lib/{app}/writer {app} {members}"
        )
        cluster.shell(f"{app}/0", command)
    logs: dict[str, list[str]] = {}
    try:
        yield
    finally:
        for app in apps:
            stop = "sleep 2; touch stop; timeout 30 sh -c 'while [ -e stop ]; do sleep 0.2; done'"
            script = f"cd /var/lib/{app}; {stop}; cat writes"
            logs[app] = cluster.shell(f"{app}/0", script).splitlines()
    for app, lines in logs.items():
        errors = [line for line in lines if line != "written"]
        print(f"{app}: {lines.count('written')} writes, errors: {errors}")
        assert lines.count("written") > 5 and "failed" not in errors, errors
        assert not [line for line in errors if any(words in line for words in REJECTIONS)]


def test_first_relation_waits_for_the_option_and_keeps_existing_clients(cluster, tmp_path):
    folder = next(cluster.credentials(tmp_path, "alice").rglob("ca.crt")).parent
    issued = pem_files.TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")
    with Client(cluster.endpoints(), issued, 10) as alice:
        assert not alice.auth_enabled()
        with no_failed_write(cluster, "consumer"):
            for app in REQUIRERS:
                cluster.juju.integrate(f"{app}:etcd-client", "etcd:etcd-client")
            print(cluster.says(cluster.leader(), "authentication=true"))
            assert not alice.auth_enabled()
            cluster.juju.config("etcd", {"authentication": True})
            for app in REQUIRERS:
                await_status(cluster, app, "active", app)
        assert alice.auth_enabled()
        alice.put("/anywhere", "from alice")
    assert cluster.get("/anywhere") == "from alice"
    assert listed(cluster, "user") == {"root", "alice", "client", "old", "new"}
    cluster.wait_healthy(3)


@pytest.mark.parametrize(("app", "other"), [("old", "new"), ("new", "old")])
def test_requirer_is_limited_to_its_prefix(cluster, app, other):
    for member in cluster.endpoints():
        assert etcdctl(cluster, app, f"put /{app}/key mine", member) == "OK"
    assert etcdctl(cluster, app, f"get --print-value-only /{app}/key") == "mine"
    for command in (f"get /{other}/key", f"put /{other}/key theirs", "get --prefix /"):
        assert "permission denied" in etcdctl(cluster, app, command)


def test_rejected_requests_appear_in_status(cluster):
    juju = cluster.juju
    good = {key: juju.config("new")[key] for key in ("certificate", "key")}
    juju.config("old", {"prefix": "/new/inside/"})
    await_status(cluster, "old", "blocked", str(int(Refusal.PREFIX)))
    print(cluster.says(cluster.leader(), "/new/inside/"))
    assert cluster.units()[cluster.leader()].is_blocked
    juju.config("new", {"certificate": APPLICATION_CA.cert.decode()})
    await_status(cluster, "new", "blocked", str(int(Refusal.CERTIFICATE)))
    assert "permission denied" in etcdctl(cluster, "old", "get /new/inside/key")
    for app in REQUIRERS:
        assert etcdctl(cluster, app, f"put /{app}/key still") == "OK"

    juju.config("old", {"prefix": "/old/"})
    juju.config("new", good)
    for app in REQUIRERS:
        await_status(cluster, app, "active", app)
    cluster.wait_healthy(3)


def test_requests_succeed_during_certificate_renewal(cluster):
    users = {"old": "renamed", "new": "new"}
    renewed = {app: new_certificate(user) for app, user in users.items()}
    with no_failed_write(cluster, *REQUIRERS):
        for app, options in renewed.items():
            cluster.juju.config(app, options)
        for app, options in renewed.items():
            await_in_use(cluster, app, users[app], options)
    for app in REQUIRERS:
        for member in cluster.endpoints():
            assert etcdctl(cluster, app, f"put /{app}/key renewed", member) == "OK"
    cluster.wait_healthy(3)


def test_removing_relation_deletes_user_role_and_secrets(cluster):
    def labels() -> list[str]:
        secrets = json.loads(cluster.juju.cli("secrets", "--format", "json")).values()
        ours = (each.get("label", "") for each in secrets if each["owner"] == "etcd")
        return [label for label in ours if label.startswith("etcd-client.")]

    assert len(labels()) == 4
    for app in REQUIRERS:
        assert etcdctl(cluster, app, f"put /{app}/key kept") == "OK"
        cluster.juju.remove_relation(f"{app}:etcd-client", "etcd:etcd-client")
    eventually(lambda: listed(cluster, "user") == {"root", "alice", "client"}, 60, every=2)
    eventually(lambda: not labels(), 30)
    assert listed(cluster, "role") == {"root", "etcd-charm:alice", "etcd-charm:client"}
    for app in REQUIRERS:
        assert "Error" in etcdctl(cluster, app, f"get /{app}/key")
        assert cluster.get(f"/{app}/key") == "kept"
    print("The users, roles and secrets are gone")
    cluster.juju.wait(lambda status: "trusted" not in str(status.apps["etcd"]), delay=2)
    cluster.wait_healthy(3)


def test_no_hook_failed(cluster):
    lines = cluster.juju.debug_log().splitlines()
    assert not [line for line in lines if 'hook "' in line and "failed" in line]
