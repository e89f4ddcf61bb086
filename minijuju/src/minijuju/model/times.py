"""Convert between Unix seconds and Juju's time formats."""

import calendar
import datetime
import re
import time

from minijuju.model import errors

_UNITS = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}


def parse(text: str) -> float:
    """Return the Unix time for an RFC 3339 timestamp, or for a Go duration counted from now."""
    parts = re.findall(r"([0-9.]+)(ms|[hms])", text)
    if parts and "".join(number + unit for number, unit in parts) == text:
        return time.time() + sum(float(number) * _UNITS[unit] for number, unit in parts)
    try:
        parsed = datetime.datetime.fromisoformat(text)
    except ValueError:
        raise errors.JujuError(f'expire time or duration "{text}" not valid') from None
    if parsed.tzinfo is None:
        return calendar.timegm(parsed.timetuple())
    return parsed.timestamp()


def format_for_status(at: float) -> str:
    """Format a time for `juju status`, in the local time zone: `02 Jan 2006 15:04:05Z`."""
    local = time.localtime(at)
    offset = time.strftime("%z", local)
    zone = "Z" if offset in ("+0000", "") else f"{offset[:3]}:{offset[3:]}"
    return time.strftime("%d %b %Y %H:%M:%S", local) + zone


def format_iso(at: float) -> str:
    """Format a time for secrets and resources: `2006-01-02T15:04:05Z`."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(at))


def format_for_task(at: float) -> str:
    """Format a time for tasks: `2006-01-02 15:04:05 +0000 UTC`."""
    return time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC", time.gmtime(at))
