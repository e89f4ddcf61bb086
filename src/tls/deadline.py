"""A date on which something expires unless a person acts. The status and an alert announce it."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from cluster.analysis import wording
from tls import certificate

NOTICE_DAYS = 35
"""How early a deadline is announced. This leaves a margin over the 30 days that are promised."""
SHORT_NOTICE = 0.2  # fraction of a lifetime; less than `renewal.FRACTION`


class Deadline(msgspec.Struct, frozen=True, order=True):
    """One expiry. This is a stored record.

    Attributes:
        at: when it expires, in Unix seconds.
        subject: what expires, such as `the server certificate`.
        remedy: what the operator must do, with the command.
        notice: the seconds before `at` from which it is announced.
    """

    at: float
    subject: str
    remedy: str
    notice: float = NOTICE_DAYS * certificate.DAY

    def describe(self, now: float) -> str:
        """Return the announcement."""
        verb = "expires" if now < self.at else "expired"
        return f"{self.subject} {verb} on {wording.format_time(self.at)}. {self.remedy}"


def if_not_renewed(start: float, end: float, subject: str, remedy: str) -> Deadline:
    """Return the deadline of a certificate that is normally replaced without an announcement.

    A short-lived certificate gets less notice, so that it is announced only once it is overdue.
    """
    notice = min(NOTICE_DAYS * certificate.DAY, (end - start) * SHORT_NOTICE)
    return Deadline(end, subject, remedy, notice)


def announced(deadlines: Iterable[Deadline], now: float) -> list[Deadline]:
    """Return the deadlines whose notice has begun, the nearest first."""
    return sorted(each for each in deadlines if now >= each.at - each.notice)
