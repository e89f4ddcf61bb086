"""Makes a hidden member's defragmentation last as long as a test needs."""

import contextlib
import shlex
import uuid

from cluster_under_test import TLS, Cluster, eventually

SIGNAL_KEEPER = "systemctl kill --kill-whom=main etcd-keeper -s"
PID = "systemctl show etcd --property=MainPID --value"
_IS_COPYING = "find /var/lib/etcd/current/etcd/member/snap -name 'db.tmp.*'"
_LOGS = "journalctl -u etcd-keeper -u hold-snapshot -u 'run-*' -n 40 -o short-precise --no-pager"
# etcd cannot finish a copy while a snapshot is open. The keeper is frozen from the restart until
# the snapshot has begun. The firewall rule lets the user etcd through.
_HOLD_SNAPSHOT = f"""
cd $(mktemp -d) && cp {TLS}/cert.pem {TLS}/key.pem . && mkfifo snapshot.part
cat {TLS}/ca.pem /etc/etcd/tls/peer/ca.pem > ca.pem && chown -R etcd .
while [ "$({PID})" = "$1" ]; do sleep 0.05; done
{SIGNAL_KEEPER} STOP
until systemctl is-active --quiet etcd; do sleep 0.1; done
setpriv --reuid=etcd etcdctl --endpoints=https://127.0.0.1:2379 --cacert=ca.pem --cert=cert.pem \
    --key=key.pem snapshot save snapshot &
exec 3<snapshot.part; head -c 1 <&3 >/dev/null
{SIGNAL_KEEPER} CONT
sleep 900
"""


@contextlib.contextmanager
def running(cluster: Cluster, unit: str, start=None):
    """Start a defragmentation of the unit's member, and keep it from ending during the block.

    `start` starts it. The default is `etcd-admin defrag`, for that member only.
    """
    service = f"run-defrag-{uuid.uuid4().hex}"

    def is_copying() -> bool:
        waiting = start or int(cluster.shell(unit, PID.replace("etcd", service)))
        found = cluster.shell(unit, _IS_COPYING)
        assert found or waiting, f"The defragmentation has ended:\n{cluster.shell(unit, _LOGS)}"
        return bool(found)

    script = f"echo {shlex.quote(_HOLD_SNAPSHOT)} > /run/hold-snapshot"
    holder = f"systemd-run --collect --unit=hold-snapshot sh /run/hold-snapshot $({PID})"
    cluster.shell(unit, f"{script}; {holder}")
    try:
        if start:
            start()
        else:
            member = unit.replace("/", "-")
            cluster.shell(unit, f"systemd-run --unit={service} etcd-admin defrag {member}")
        eventually(is_copying, timeout=300)
        yield
    finally:
        cluster.shell(unit, "systemctl stop hold-snapshot", ok=False)  # gone after a reboot
