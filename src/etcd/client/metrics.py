"""Read values from a member's metrics page, which is in the Prometheus text format."""

from __future__ import annotations

import re

_NUMBER = r"[0-9]{1,20}(?:\.[0-9]{1,20})?(?:e[+-]?[0-9]{1,2})?"


def total(page: str, metric: str, label: str = "") -> float:
    """Return the sum of a metric's series whose labels contain `label`. Negatives are ignored."""
    series = re.findall(rf"^{metric}(\{{[^}}\n]*\}})? ({_NUMBER})$", page, re.M)
    return sum(float(value) for labels, value in series if label in labels)


def is_handling(page: str, method: str) -> bool:
    """Return whether a gRPC request is in progress whose method's name starts with `method`."""
    started, handled = (
        total(page, f"grpc_server_{stage}_total", f'grpc_method="{method}')
        for stage in ("started", "handled")
    )
    return started > handled


def start_time(page: str) -> float:
    """Return the Unix time at which the member's process started, or 0 if it is missing."""
    return total(page, "process_start_time_seconds")


def describe_transfers(page: str) -> str:
    """Identify the databases that the member has received since its start. Return "" for none."""
    count = total(page, "etcd_network_snapshot_receive_success")
    return f"{count:.0f} since {start_time(page):.0f}" if count else ""


def quota(page: str) -> int:
    """Return the quota in bytes that the member is running with, or 0 if it is missing."""
    return int(total(page, "etcd_server_quota_backend_bytes"))
