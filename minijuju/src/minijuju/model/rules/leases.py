"""Leadership, with one lease per application.

A connected leader is assumed to renew its lease every half term, so renewals are not stored. When
its agent disconnects, the lease gets an expiry time: one term after the last assumed renewal. The
term is 60 seconds, unless the model option `minijuju-lease-seconds` overrides it.
"""

import random
import time
lazy from collections.abc import Callable

from minijuju.model import records
lazy from minijuju.model import store

TERM_SECONDS = 60.0


def term_seconds(state: store.ModelState) -> float:
    """Return the duration of a lease in seconds."""
    return float(state.model.config.get("minijuju-lease-seconds") or TERM_SECONDS)


def is_leader(state: store.ModelState, unit: records.Unit) -> bool:
    """Return whether a unit holds its application's lease."""
    return state.applications[unit.application].lease.holder == unit.name


def leader(state: store.ModelState, application: str) -> str:
    """Return the name of the leader unit, or "" if there is none."""
    return state.applications[application].lease.holder


def release(state: store.ModelState, unit: records.Unit) -> None:
    """Release the leadership lease if `unit`, which is being removed, holds the lease.

    Call this in a transaction.
    """
    application = state.applications.get(unit.application)
    if application and application.lease.holder == unit.name:
        application.lease = records.Lease()


def update_all(
    state: store.ModelState, is_connected: Callable[[records.Unit], bool], now: float | None = None
) -> float | None:
    """Expire, renew and grant all leases. Call this in a transaction.

    Args:
        state: the model.
        is_connected: returns whether a unit's agent can reach the controller.
        now: the current Unix time, for tests.

    Returns:
        The earliest time at which a lease will expire, or None if none will.
    """
    now = time.time() if now is None else now
    deadlines: list[float] = []
    for application in state.applications:
        lease = application.lease
        units = state.units_of(application.name)
        holder = next((unit for unit in units if unit.name == lease.holder), None)
        if holder is None:
            lease.holder, lease.expiry = "", None
        elif is_connected(holder):
            if lease.expiry is not None and now < lease.expiry:
                lease.renewed, lease.expiry = now, None
        elif lease.expiry is None:
            half = term_seconds(state) / 2
            renewals = int((now - lease.renewed) // half)
            lease.expiry = lease.renewed + renewals * half + term_seconds(state)
        if lease.expiry is not None and now >= lease.expiry:
            lease.holder, lease.expiry = "", None
        if not lease.holder:
            _elect_leader(application, [unit for unit in units if is_connected(unit)], now)
        if lease.expiry is not None:
            deadlines.append(lease.expiry)
    return min(deadlines, default=None)


def _elect_leader(
    application: records.Application, claimants: list[records.Unit], now: float
) -> None:
    staying = [unit for unit in claimants if unit.life == records.ALIVE] or claimants
    if staying:
        holder = random.choice(staying)
        application.lease = records.Lease(holder.name, now)
