"""Cases in which a member keeps running although it is diverged or hung."""

import pathlib
import shlex
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from integration.consistency import lab as labs

_BOLT_EDIT = pathlib.Path(__file__).resolve().parents[2] / "support" / "bolt_edit.py"
_DATABASE = "/var/lib/etcd/current/etcd/member/snap/db"
_PUT = """
import base64, http.client, json, ssl, sys
count, size, lease = map(int, sys.argv[1:])
tls = "/etc/etcd/tls/client/"
context = ssl.create_default_context(cafile=tls + "ca.pem")
context.verify_flags &= ~ssl.VERIFY_X509_STRICT
context.load_cert_chain(tls + "cert.pem", tls + "key.pem")
for number in range(count):
    key = base64.b64encode(f"filler/{number}".ljust(size, "x").encode()).decode()
    connection = http.client.HTTPSConnection("127.0.0.1", 2379, context=context, timeout=20)
    connection.request("POST", "/v3/kv/put", json.dumps({"key": key, "lease": lease}))
    connection.getresponse().read()
"""
_MISSING_LEASE = 1  # etcd logs a put with an unknown lease, including its key, while applying it.


def diverged_member(lab: labs.Lab) -> None:
    """Make a follower skip 60 raft entries, and expect it to be named and replaced.

    Traffic starts after the replacement. Before that, the member returns wrong data by design.
    """
    lab.deploy(3)
    odd = lab.others(lab.cluster.raft_leader())[-1]
    witness = lab.others(odd)[0]
    name = odd.replace("/", "-")
    lab.hold(odd, "before RemoveMember")
    with lab.acting("raise consistent_index", odd):
        edit = _python(_BOLT_EDIT.read_text(), _DATABASE, 60)
        lab.cluster.shell(odd, f"systemctl stop etcd; {edit}; systemctl start --no-block etcd")
        lab.cluster.shell(witness, _python(_PUT, 200, 16, 0))
    if not lab.await_held(odd, "before RemoveMember", 120):
        lab.complain("the diverged member was not detected within 120 s")
    report = f"etcd-admin health | grep -q 'unhealthy: the data of {name} differs'"
    lab.expect("health does not name the member", lambda: _holds(lab, witness, report), 30)
    lab.release(odd)
    kept = "ls /var/lib/etcd/kept/*/etcd/member/snap/db"
    lab.expect("the diverged data was not kept", lambda: _holds(lab, odd, kept), 120)
    lab.settle(3, 240)
    complaints = lab.complaints
    lab.begin()
    lab.complaints += complaints
    lab.pass_time(15)
    healthy = "etcd-admin health"
    lab.expect("health fails after the replacement", lambda: _holds(lab, witness, healthy), 30)


def hung_member(lab: labs.Lab) -> None:
    """Pause journald under the raft leader and fill its log, then expect a restart."""
    lab.deploy(3)
    lab.begin()
    hung = lab.cluster.raft_leader()
    witness = lab.others(hung)[0]
    lab.pass_time(3)
    pid = "systemctl show --property=MainPID --value etcd"
    lab.cluster.shell(hung, f"{pid} > /run/pid-before")
    lab.after(lambda: lab.cluster.shell(hung, "systemctl kill -s CONT systemd-journald"))
    with lab.acting("pause journald and log 20 MB", hung):
        lab.cluster.shell(hung, "systemctl kill -s STOP systemd-journald")
        lab.cluster.shell(witness, _python(_PUT, 20, 1 << 20, _MISSING_LEASE))
    began = time.monotonic()
    named = f"{hung.replace('/', '-')} is hung"
    lab.expect("no status names the member", lambda: lab.cluster.says(hung, named, 5), 90)
    lab.say(f"named after {time.monotonic() - began:.0f} s")
    restarted = f'[ "$({pid})" != "$(cat /run/pid-before)" ]'
    lab.expect("the member was not restarted", lambda: _holds(lab, hung, restarted), 90)
    lab.say(f"restarted after {time.monotonic() - began:.0f} s")
    lab.heal()
    lab.settle(3, 180)
    lab.pass_time(10)


def _python(source: str, *arguments: object) -> str:
    return shlex.join(["python3", "-c", source, *map(str, arguments)])


def _holds(lab: labs.Lab, unit: str, condition: str) -> bool:
    """Return whether a shell command succeeds on the unit."""
    return "succeeded" in lab.cluster.shell(unit, f"{condition} && echo succeeded", ok=False)
