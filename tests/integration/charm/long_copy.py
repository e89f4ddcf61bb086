"""Makes a hidden member's defragmentation last as long as a test needs."""

from __future__ import annotations

import contextlib
import shlex

from cluster_under_test import TLS, Cluster, eventually

SIGNAL_KEEPER = "systemctl kill --kill-whom=main etcd-keeper -s"
PID = "systemctl show etcd --property=MainPID --value"
_IS_COPYING = "ls /var/lib/etcd/current/etcd/member/snap/db.tmp.*"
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
    script = f"echo {shlex.quote(_HOLD_SNAPSHOT)} > /run/hold-snapshot"
    holder = f"systemd-run --collect --unit=hold-snapshot sh /run/hold-snapshot $({PID})"
    cluster.shell(unit, f"{script}; {holder}")
    try:
        if start:
            start()
        else:
            cluster.shell(unit, f"systemd-run etcd-admin defrag {unit.replace('/', '-')}")
        eventually(lambda: cluster.shell(unit, _IS_COPYING), timeout=300)
        yield
    finally:
        cluster.shell(unit, "systemctl stop hold-snapshot", ok=False)  # gone after a reboot
