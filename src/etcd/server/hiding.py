"""Hide this unit's member from clients with a firewall rule, while it stays in raft.

The rule refuses new TCP connections to the client port and the HTTP port, as a stopped etcd would.
So clients and load balancers move on to the next address at once. It leaves established
connections alone, because a reset would fail the writes that are on their way. A restart ends
those gracefully.

The rule applies only until a time `TTL` seconds ahead. The keeper keeps renewing it, so the member
returns even if the keeper dies. A set with a timeout is no alternative: one made by nft 1.1.2 or
later crashes older copies of `nft` that list it, such as kube-proxy's. The rule needs
`CAP_NET_ADMIN` only in the machine's own network namespace, which root has in an unprivileged
container too.

A client that gets in stays connected, so the rule must have no gap. It is therefore in two tables.
`TABLE` outlasts a restart of the keeper. `OWNED_TABLE` belongs to a running `nft`, and ends with
it, but `nft flush ruleset` cannot remove it (Linux 5.12 or later).

Programs on this machine are refused as well, with two exceptions. etcd's JSON gateway connects to
its own client port, and would back off for up to two minutes. The keeper marks the connection that
defragments with `DSCP`. This is not access control: the exceptions still need a certificate.
"""

from __future__ import annotations

import contextlib
import logging
import os
import threading
import time
import urllib.parse
from collections.abc import Generator, Sequence

import background
import errors
from etcd.server import config as etcd_config
from etcd.server import service
from machine import processes, systemd, untrusted

log = logging.getLogger(__name__)

PACKAGE = "nftables"
TABLE = "inet etcd-charm"
OWNED_TABLE = f"{TABLE}-owned"
TTL = 30
"""Seconds after its last renewal for which the rule applies."""
DSCP = 3
"""The mark of local packets that the rule lets through. RFC 2474 leaves it free for local use."""
_WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - these are only compared

# Only the keeper hides and restarts the member, so other processes need not know of either.
_active = threading.Event()
_restarted: set[int] = set()  # the ID of the last process that `restart` started


def render_rules(urls: Sequence[str], table: str = TABLE) -> str:
    """Return a line for nft that refuses connections to these URLs for `TTL` seconds.

    nft applies a line atomically, so the line can replace its own earlier table.
    """
    listeners = [urllib.parse.urlsplit(url) for url in urls]
    rules = "; ".join(
        f"{_match_address(each.hostname or '')} tcp dport {each.port} reject with tcp reset"
        for each in listeners
    )
    now = int(time.time())
    # The lower limit ends the rule if the clock is set far back.
    is_new = f"tcp flags & (syn | ack) == syn meta time {now - TTL}-{now + TTL}"
    incoming = f"iif != lo {is_new} jump refuse"
    # Do not match `oif lo`. After DNAT, it still names the route to the original address.
    outgoing = f'ip dscp {DSCP} return; {is_new} meta skuid != "{service.USER}" jump refuse'
    flags = "flags owner;" if table == OWNED_TABLE else ""
    return (
        f"add table {table} {{ {flags} }}; delete table {table}; table {table} {{ {flags} "
        f"chain refuse {{ {rules}; }}; "
        f"chain input {{ type filter hook input priority 0; {incoming}; }}; "
        f"chain output {{ type filter hook output priority 0; {outgoing}; }}; }}\n"
    )


def _match_address(host: str) -> str:
    """Return a match that spares the same port on other addresses and on other machines."""
    if host in _WILDCARDS:
        return "fib daddr type local"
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
        with _owned_table(), background.repeating("hide-member", refuse_connections, TTL / 6):
            yield
    finally:
        _active.clear()
        _delete_table()


@contextlib.contextmanager
def _owned_table() -> Generator[None]:
    """Keep the rule in `OWNED_TABLE` too, while the block runs."""
    with processes.start(
        ["nft", "--interactive"],  # It exits when its input is closed.
        stdin=processes.PIPE,
        stderr=None,
        environment={"HOME": "/nonexistent"},  # It would save its history there.
    ) as owner:

        def renew() -> None:
            if owner.stdin:
                os.write(owner.stdin.fileno(), render_rules(_client_urls(), OWNED_TABLE).encode())

        renew()
        with background.repeating("hide-member-owned", renew, TTL / 6):
            yield


def is_active() -> bool:
    """Return whether this process is hiding the member."""
    return _active.is_set()


def find_abandoned_rule() -> bool:
    """Return whether another process has left its rule behind. The rule may have expired."""
    try:
        _run_nft(f"list table {TABLE}")
    except errors.ToolError:
        return False
    return True


def restart(timeout: float) -> None:
    """Restart etcd to end its clients' connections, and wait `timeout` seconds until it is ready.

    A stopped etcd is not started.

    Raises:
        errors.ToolError: etcd did not restart.
    """
    try:
        # Reset systemd's count of recent starts. At its limit, a restart would only stop etcd.
        processes.check_output(["systemctl", "reset-failed", service.UNIT], timeout)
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
    if not (urls := etcd_config.read_listeners().for_clients):
        raise errors.ToolError(f"{etcd_config.CONFIG} names no client URL")
    return urls


def _delete_table() -> None:
    try:
        _run_nft(f"add table {TABLE}; delete table {TABLE}")  # There may be no table.
    except errors.ToolError as error:
        log.warning("Clients can connect again only after %d s: %s", TTL, error)


def _run_nft(*arguments: str) -> str:
    result = processes.run_tool(["nft", *arguments], TTL / 2)
    if result.returncode:
        reason = untrusted.printable(result.stderr.partition("\n")[0].rpartition("Error: ")[2], 80)
        raise errors.ToolError(f"nft cannot set a firewall rule ({reason})", result.stderr)
    return result.stdout
