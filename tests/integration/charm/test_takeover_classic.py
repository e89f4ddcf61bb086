"""Follow the migration guide from a stand-in for the classic charm on 3.4 to the bundled etcd."""

import contextlib
import pathlib
import re

import jubilant
import pytest
import reader
import release
from cluster_under_test import Cluster, eventually
from etcd_versions import BUNDLED, add_machines_with_3_4
from load import Load
from unit_messages import SERVING, all_say, messages

from etcd.client.api import Client
from tls.pem_files import TLSFiles

pytestmark = [pytest.mark.slow, pytest.mark.minijuju, pytest.mark.timeout(5400)]

CHARMS = pathlib.Path(__file__).parents[2] / "support" / "charms"
CLIENTS = ("kubernetes-control-plane", "calico")
KEYS = {f"/registry/{number}".encode(): str(number).encode() for number in range(50)}
SETTINGS = "/var/lib/consumer/settings"


class FixedLoad(Load):
    """A client that uses the endpoints that it is given, and not the member list."""

    def follow(self, members: object) -> None:
        pass


class Migration:
    """An operator who types the guide's commands in order, and waits where its text says so."""

    def __init__(self, juju: jubilant.Juju, shell: reader.Shell):
        self.juju, self.shell = juju, shell
        self.classic, self.new = Cluster(juju, "etcd"), Cluster(juju, "new-etcd")
        page = (reader.DOCS / "how-to/migrate-classic.md").read_text()
        section = page.partition("\n## Take over the running cluster\n")[2].partition("\n## ")[0]
        blocks = reader.BLOCK.findall(section)
        self.commands = [line for *_, block in blocks for line in block.splitlines()]

    def take(self, words: str) -> str:
        """Return the guide's next command, which must contain `words`."""
        assert words in self.commands[0]
        return self.commands.pop(0)

    def run(self, words: str) -> str:
        output = self.shell.run(self.take(words))
        assert not re.search(r"Action id \d+ failed", output)  # `juju run` still exits with 0.
        return output

    def etcdctl_v2(self, arguments: str) -> None:
        tls = "--ca-file=ca.crt --cert-file=server.crt --key-file=server.key"
        etcdctl = f"ETCDCTL_API=2 ./etcdctl --endpoints=https://127.0.0.1:2379 {tls}"
        self.classic.shell("etcd/0", f"cd /var/snap/etcd && {etcdctl} {arguments}")

    def classic_reports(self, message: str) -> bool:
        """Run `update-status` on a classic unit, and return whether it sets this message."""
        self.juju.exec("JUJU_DISPATCH_PATH=hooks/update-status ./dispatch", unit="etcd/0")
        return self.classic.units()["etcd/0"].workload_status.message == message

    def related_credentials(self, label: str) -> TLSFiles:
        """Download the client certificate that an application now has from its `db` relation."""
        (folder := self.shell.home / label).mkdir()
        paths = [folder / name for name in ("ca.pem", "cert.pem", "key.pem")]
        for path in paths:
            path.write_text(self.classic.shell("calico/0", f"cat {SETTINGS}/{path.name}"))
        return TLSFiles(*paths)

    def deploy_and_join(self, machines: list[str]) -> None:
        self.etcdctl_v2("set /coreos.com/network/config {}")
        deploy = self.take("deploy").replace("10.0.0.1", self.classic.address("etcd/0"))
        self.shell.run(f"{deploy} --to {','.join(machines)}")
        self.run("integrate")
        all_say(self.new, "has etcd 2 keys (/coreos.com)")
        self.etcdctl_v2("rm --recursive /coreos.com")
        all_say(self.new, "Ready to take over")
        self.shell.repeat(self.take("take-over"), "confirm=true")
        self.run("take-over confirm=true")
        all_say(self.new, SERVING)
        eventually(lambda: self.classic_reports("Errored with 0 known peers"))

    def move_client(self, name: str) -> None:
        self.run(f"remove-relation {name}")
        eventually(lambda: not self.juju.status().apps[name].relations, every=3)
        self.run(f"integrate {name}")
        self.await_client(name, "new-etcd/")

    def await_client(self, name: str, application: str) -> None:
        Cluster(self.juju, name).says(f"{name}/0", f"Using the settings of {application}")

    def remove_classic_units(self) -> None:
        self.shell.repeat(self.take("finish-take-over"), "in-use: none")
        self.run("move-leader")
        commands = [self.take(words) for words in ("remove-unit", "member-list", "member-remove")]
        last = self.classic.leader()
        for unit in sorted(self.classic.units(), key=lambda unit: unit == last):
            pid = "systemctl show snap.etcd.etcd --property=MainPID"
            before = self.classic.shell(last, pid)
            self.remove_unit(unit, *commands)
            if unit != last:
                eventually(lambda old=before, pid=pid: self.classic.shell(last, pid) != old)
                eventually(self.all_members_healthy, every=3)

    def remove_unit(self, unit: str, remove: str, list_members: str, remove_member: str) -> None:
        def is_gone() -> bool:
            failures = sum(unit.replace("/", "-") in x for x in self.classic.failed_hooks())
            if failures > 1:  # This fails if Juju is retrying the hook just now.
                self.shell.run(f"juju resolved --no-retry {unit}", check=False)
            return unit not in self.classic.units()

        self.shell.run(f"echo y | {remove.replace('etcd/2', unit)}")
        eventually(is_gone, every=5)
        if (member := unit.replace("/", "")) in self.shell.run(list_members):
            self.shell.run(remove_member.replace("etcd2", member))

    def all_members_healthy(self) -> bool:
        """Ask from a classic unit, whose certificate every member trusts."""
        tls = "--cacert=ca.crt --cert=server.crt --key=server.key"
        check = f"./etcdctl --endpoints=https://127.0.0.1:2379 {tls} endpoint health --cluster"
        command = f"cd /var/snap/etcd && {check} && echo passed"
        return "passed" in self.classic.shell(self.classic.leader(), command, ok=False)

    def finish(self) -> None:
        self.run("finish-take-over")
        self.shell.run(f"echo y | {self.take('remove-application')}")
        all_say(self.new, "Healthy with 3 known peers")
        all_say(self.new, "still trusting the old cluster's CA")

    def upgrade(self) -> str:
        """Leave EasyRSA and upgrade etcd. Return the output of the checks."""
        for words in ("drop-old-ca", "remove-relation", "etcd-source"):
            self.run(words)
        # The leader shows a more urgent advisory, about EasyRSA's CA.
        eventually(lambda: "is available but not in use" in " ".join(messages(self.new)), 240)
        check = self.take("upgrade")

        def passed() -> str:
            self.juju.wait(jubilant.all_agents_idle, delay=3)
            output = self.shell.run(check, check=False)
            return output if "confirm=true" in output else ""

        preview = eventually(passed, 300, every=10)
        self.run("upgrade confirm=true")

        def is_done() -> bool:
            seen = messages(self.new)
            assert not any("rolled back" in each or "Replacing" in each for each in seen), seen
            healthy = all(each.startswith("Healthy with 3 known peers") for each in seen)
            return healthy and release.versions(self.new) == {BUNDLED}

        eventually(is_done, 600, every=5)
        return preview


@pytest.mark.parametrize("traffic", [False, True], ids=["idle", "traffic"])
def test_guide_leads_to_the_bundled_release(
    juju_model, etcd_charm, easyrsa_charm, pack_charm, tmp_path, traffic: bool
):
    with juju_model() as juju, contextlib.ExitStack() as stack:
        machines = add_machines_with_3_4(juju, 3)
        guide = Migration(juju, reader.Shell(juju, tmp_path, etcd_charm))
        classic, new = guide.classic, guide.new
        tarball = release.packed(tmp_path / "etcd.tar.gz", release.built("3.4"))
        juju.deploy(easyrsa_charm, "easyrsa")
        juju.deploy(
            pack_charm(CHARMS / "classic"), "etcd", num_units=3, resources={"etcd": str(tarball)}
        )
        juju.integrate("etcd:certificates", "easyrsa")
        for name in CLIENTS:
            juju.deploy(pack_charm(CHARMS / "consumer"), name)
            juju.integrate("etcd:db", name)
        for name in CLIENTS:
            guide.await_client(name, "etcd/")
            # The consumer needs the JSON gateway, which is off on 3.4 with an external CA.
            classic.shell(f"{name}/0", "systemctl kill --signal=STOP consumer")
        eventually(lambda: guide.classic_reports("Healthy with 3 known peers"), every=3)
        old_tls = guide.related_credentials("old")
        with Client(classic.endpoints(), old_tls, timeout=30) as online:
            for key, value in KEYS.items():
                online.put(key, value)

        clients = 1 if traffic else 0
        first = stack.enter_context(FixedLoad(classic.endpoints(), old_tls, clients, rate=4))
        guide.deploy_and_join(machines)
        assert release.versions(new) == {release.version_of(release.built("3.4"))}
        for name in CLIENTS:
            guide.move_client(name)
        first.endpoints = tuple(new.endpoints())
        moved_tls = guide.related_credentials("moved")
        moved = stack.enter_context(FixedLoad(new.endpoints(), moved_tls, clients, rate=4))
        guide.remove_classic_units()
        guide.finish()

        folder = next(new.credentials(tmp_path).rglob("ca.crt")).parent
        tls = TLSFiles(folder / "ca.crt", folder / "client.crt", folder / "client.key")
        second = stack.enter_context(FixedLoad(new.endpoints(), tls, clients, rate=4))
        first.stop()
        moved.stop()
        member_ids = {member["ID"] for member in new.members("new-etcd/0")["members"]}
        preview = guide.upgrade()
        if traffic:
            count = len(second.writes)
            eventually(lambda: len(second.writes) > count)
        else:  # Under traffic, a regular raft snapshot may have dropped the v2 requests.
            assert "each member restarts one more time" in preview

        assert guide.commands == []
        for load in (second, moved, first):
            load.tls = tls
            new.check(3, load)
            assert (len(load.writes) > 100) is traffic
        with Client(new.endpoints(), tls, timeout=30) as online:
            assert {kv.key: kv.value for kv in online.get_prefix("/registry/")} == KEYS
            assert {member.id for member in online.members().members} == member_ids
        new.etcdctl("new-etcd/0", "del consumer")
        classic.shell("calico/0", "systemctl kill --signal=CONT consumer")
        eventually(lambda: new.get("consumer"))
        assert "etcd" not in juju.status().apps
        assert new.failed_hooks() == []
