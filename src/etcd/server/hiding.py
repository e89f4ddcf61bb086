"""Hide this unit's member from clients with a firewall rule, while it stays in raft.

The rule refuses new TCP connections to the client port, as a stopped etcd would. So clients and
load balancers move on to the next address at once. It leaves established connections alone,
because a reset would fail the writes that are on their way. A restart ends those gracefully.

The rule applies to the ports in an nftables set, and the kernel removes a port from that set after
`TTL` seconds. The keeper keeps renewing it, so the member returns even if the keeper dies. This
needs `CAP_NET_ADMIN` only in the machine's own network namespace, which root has in an
unprivileged container too.

Programs on this machine are refused as well, with two exceptions. etcd's JSON gateway connects to
its own client port, and would back off for up to two minutes. The keeper marks the connection that
defragments with `DSCP`. This is not access control: the exceptions still need a certificate.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import urllib.parse
from typing import TYPE_CHECKING

import background
import errors
from etcd.server import config as etcd_config
from etcd.server import service
from machine import processes, systemd, untrusted

if TYPE_CHECKING:
    from collections.abc import Generator, Sequence

log = logging.getLogger(__name__)

PACKAGE = "nftables"
TABLE = "inet etcd-charm"
TTL = 30
"""Seconds after its last renewal for which the rule applies."""
DSCP = 3
"""The mark of local packets that the rule lets through. RFC 2474 leaves it free for local use."""
_DELETE = f"add table {TABLE}; delete table {TABLE}"  # This succeeds if there is no table, too.
_WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - these are only compared

# Only the keeper hides and restarts the member, so other processes need not know of either.
_active = threading.Event()
_restarted: set[int] = set()  # the ID of the last process that `restart` started


def render_rules(urls: Sequence[str]) -> str:
    """Return an nftables script that refuses connections to these URLs for `TTL` seconds.

    nftables applies a script atomically, so the script can replace its own earlier table.
    """
    listeners = [urllib.parse.urlsplit(url) for url in urls]
    ports = ", ".join(sorted({f"{each.port} timeout {TTL}s" for each in listeners}))
    rules = "; ".join(
        f"{_match_address(each.hostname or '')} tcp dport @hidden reject with tcp reset"
        for each in listeners
    )
    is_new = "tcp flags & (syn | ack) == syn"
    return f"""{_DELETE}
table {TABLE} {{
    set hidden {{ type inet_service; flags timeout; elements = {{ {ports} }}; }}
    chain refuse {{ {rules}; }}
    chain input {{ type filter hook input priority 0; iif != lo {is_new} jump refuse; }}
    chain output {{
        type filter hook output priority 0
        oif lo ip dscp {DSCP} return
        oif lo {is_new} meta skuid != "{service.USER}" jump refuse
    }}
}}
"""


def _match_address(host: str) -> str:
    """Return a match that spares another program with the same port on another address."""
    if host in _WILDCARDS:
        return ""
    return f"{'ip6' if ':' in host else 'ip'} daddr {host}"


def find_obstacle() -> str:
    """Return why this machine cannot hide its member, or "" if it can. Change nothing."""
    if not processes.which("nft"):
        return f"the package {PACKAGE} is not installed"
    try:
        _run_nft("--check", render_rules(_client_urls()))
    except errors.ToolError as error:
        return str(error)
    return ""


def refuse_connections() -> None:
    """Refuse new connections to the client port for the next `TTL` seconds.

    Raises:
        errors.ToolError: the rule cannot be set.
    """
    _run_nft(render_rules(_client_urls()))


@contextlib.contextmanager
def hidden() -> Generator[None]:
    """Refuse new connections to the client port while the block runs.

    Raises:
        errors.ToolError: the rule cannot be set.
    """
    refuse_connections()
    _active.set()
    try:
        with background.repeating("hide-member", refuse_connections, TTL / 6):
            yield
    finally:
        _active.clear()
        _delete_table()


def is_active() -> bool:
    """Return whether this process is hiding the member."""
    return _active.is_set()


def find_abandoned_rule() -> bool:
    """Return whether another process's rule still applies. Delete a rule that has expired."""
    try:
        listing = _run_nft(f"list set {TABLE} hidden")
    except errors.ToolError:
        return False
    if "elements" not in listing:
        _delete_table()
    return "elements" in listing


def restart(timeout: float) -> None:
    """Restart etcd to end its clients' connections, and wait `timeout` seconds until it is ready.

    A stopped etcd is not started.

    Raises:
        errors.ToolError: etcd did not restart.
    """
    try:
        processes.check_output(["systemctl", "try-restart", service.UNIT], timeout)
    except errors.ToolError as error:
        message = "etcd did not restart. See `journalctl -u etcd`"
        raise errors.ToolError(message, error.output) from error
    _restarted.clear()
    _restarted.update(systemd.service_pids(service.UNIT))


def was_used() -> bool:
    """Return whether this process started the running etcd with `restart`."""
    return bool(_restarted) and not _restarted.isdisjoint(systemd.service_pids(service.UNIT))


def _client_urls() -> tuple[str, ...]:
    if not (urls := etcd_config.client_urls()):
        raise errors.ToolError(f"{etcd_config.CONFIG} names no client URL")
    return urls


def _delete_table() -> None:
    try:
        _run_nft(_DELETE)
    except errors.ToolError as error:
        log.warning("Clients can connect again only after %d s: %s", TTL, error)


def _run_nft(*arguments: str) -> str:
    result = processes.run_tool(["nft", *arguments], TTL / 2)
    if result.returncode:
        reason = untrusted.printable(result.stderr.partition("\n")[0].rpartition("Error: ")[2], 80)
        raise errors.ToolError(f"nft cannot set a firewall rule ({reason})", result.stderr)
    return result.stdout
