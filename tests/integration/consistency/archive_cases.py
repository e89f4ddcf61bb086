"""Cases in which a restore must keep authentication and the old cluster's last writes."""

import json
import time
from typing import TYPE_CHECKING

from integration.consistency import records

if TYPE_CHECKING:
    from integration.consistency import lab as labs

_TLS = "/etc/etcd/tls/client"
_ETCDCTL = (
    "ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.1:2379 --command-timeout=20s "
    f"--cacert={_TLS}/ca.pem --cert={_TLS}/cert.pem --key={_TLS}/key.pem"
)


def auth_survives(lab: labs.Lab) -> None:
    """Enable authentication after the last backup, then recover and restore.

    No traffic runs. Its clients create users all the time and expect each one back, but a
    point-in-time restore takes its users from a backup.
    """
    address = lab.serve_backups()
    lab.deploy(3, backup_interval="0", recover_total_loss=True)
    lab.use_backups(address)
    _action(lab, "create-backup")
    _action(lab, "verify-backup", "backup-id=latest")
    _etcdctl(lab, "user add root:secret", "user grant-role root root", "auth enable")
    read_inputs = "cat /etc/etcd/keeper.json"
    lab.expect(
        "the leader does not record that authentication is enabled",
        lambda: json.loads(lab.cluster.shell(lab.cluster.leader(), read_inputs))["auth_recorded"],
        120,
    )
    lab.pass_time(10)  # Juju commits the record when the hook ends.
    with lab.acting("lose every machine"):
        lab.cluster.lose_every_machine()
    if not lab.settle(3, 420):
        return
    _expect_auth(lab, "automatic recovery")

    _etcdctl(lab, "auth disable")
    lab.juju.config("etcd", {"backup-interval": "1h", "archive": True, "archive-interval": "1s"})
    archiving = "grep -Eq '\"received\": [1-9]' /var/lib/etcd-keeper/archive.json && echo yes"
    lab.expect(
        "no unit starts archiving",
        lambda: any("yes" in lab.cluster.shell(u, archiving, ok=False) for u in lab.units()),
        180,
    )
    _action(lab, "create-backup")
    put = "put /protected x -w fields | sed -n 's/^\"Revision\" : //p'"
    revision = _etcdctl(lab, "auth enable", put).strip().rpartition("\n")[2]
    lab.expect(
        "the write is not archived", lambda: _action(lab, "preview", f"revision={revision}"), 120
    )
    before = lab.record()["number"]
    _action(lab, "restore", f"revision={revision}")
    lab.expect(
        "the restore is not confirmed",
        lambda: lab.record()["number"] > before and lab.record()["confirmed"],
        300,
    )
    lab.settle(3)
    _expect_auth(lab, "a restore to a revision")


def last_writes(lab: labs.Lab) -> None:
    """Restore under traffic, then rebuild the last revision that the old cluster acknowledged."""
    address = lab.serve_backups()
    lab.deploy(3, archive=True, archive_interval="10s")
    lab.use_backups(address)
    lab.begin()
    lab.run("create-backup")
    taken = lab.run("snapshot")["snapshot"]
    lab.pass_time(20)
    began = time.monotonic()
    lab.restore(path=taken["path"], skip_backup=True)  # The old data is deleted afterwards.
    lab.settle(3)
    answers = [
        (record.answered or 0.0, record.header)
        for record in list(lab.traffic.records)
        if isinstance(record, records.Operation) and record.header
    ]
    old = {header.cluster_id for at, header in answers if at < began}
    last = max((header.revision for _, header in answers if header.cluster_id in old), default=0)
    lab.expect(
        f"the old cluster acknowledged revision {last}, which cannot be restored",
        lambda: "read from backup" in _action(lab, "diff-backup", f"revision={last}", "count=1"),
        60,
    )
    lab.pass_time(5)


def loss_after_restore(lab: labs.Lab) -> None:
    """Restore, let the keepers take the first backup, and lose every machine.

    The hooks are paused as soon as they let clients in, so the keepers still have the previous
    generation in their configuration when they take that backup.
    """
    address = lab.serve_backups()
    lab.deploy(3, recover_total_loss=True, archive=True, archive_interval="1s")
    lab.use_backups(address)
    lab.begin()
    made = lab.run("create-backup")["backup"]
    lab.run("verify-backup", backup_id=made["id"])
    for unit in lab.units():
        lab.hold(unit, "after Open")
    lab.run("restore", lost=True, backup_id=made["id"])
    if not all(lab.await_held(unit, "after Open", 240) for unit in lab.units()):
        lab.complain("not every unit let clients in")
        return
    _etcdctl(lab, "put /after-restore x")
    written = int(json.loads(_etcdctl(lab, "get /after-restore -w json"))["header"]["revision"])

    def keeper_files(name: str) -> list[dict]:
        read = f"cat /var/lib/etcd-keeper/{name}.json || echo {{}}"
        return [json.loads(lab.cluster.shell(unit, read)) for unit in lab.units()]

    def archived() -> int:
        return max(status.get("stored", 0) for status in keeper_files("archive"))

    lab.expect("the restored cluster is not archived", lambda: archived() > written + 50, 180)
    statuses = keeper_files("status")
    for status in statuses:
        if "-g1-" in status["newest"] and status["newest_revision"] >= written - 10**6:
            lab.complain(f"backup {status['newest']} records the generation before the restore")
    with lab.acting("lose every machine"):
        stored = archived()
        lab.cluster.lose_every_machine()
        base = max(status["newest_revision"] for status in statuses)
        lab.announce("archive", "", stored, f"archived up to revision {stored}", base=base)
    if lab.settle(3, 420) and "kvs" not in _etcdctl(lab, "get /after-restore -w json"):
        lab.complain("the recovery lost a write that was archived after the restore")
    lab.pass_time(10)


def _action(lab: labs.Lab, name: str, *params: str) -> str:
    """Run an action on the leader and return its output. Raise an exception if it fails."""
    with lab.acting(name, "", " ".join(params)):
        output = lab.juju.cli("run", "etcd/leader", name, *params, "--wait=240s", "--format=json")
    lab.say(output[:600])
    assert '"failed"' not in output, output
    return output


def _etcdctl(lab: labs.Lab, *commands: str) -> str:
    script = " && ".join(f"{_ETCDCTL} {command}" for command in commands)
    return lab.cluster.shell(lab.cluster.leader(), script)


def _expect_auth(lab: labs.Lab, after: str) -> None:
    """Check on every unit that etcd verifies logins, which it does only with authentication on."""
    probe = f"{_ETCDCTL} --user=nobody:x get /x 2>&1 | grep -q 'authentication failed' && echo yes"
    for unit in lab.units():
        if "yes" not in lab.cluster.shell(unit, probe, ok=False).split():
            lab.complain(f"authentication is disabled on {unit} after {after}")
