"""Copies log records to the system journal, because Juju drops those at DEBUG by default."""

from __future__ import annotations

import logging
import syslog

IDENTIFIER = "etcd-charm"


class _Handler(logging.Handler):
    # Unlike `SysLogHandler`, this reports no error if the journal is not running.
    def emit(self, record: logging.LogRecord) -> None:
        syslog.syslog(syslog.LOG_DEBUG, self.format(record).replace("\0", ""))


def copy_records(logger: str) -> None:
    """Write all records of a logger and its children to the journal too."""
    syslog.openlog(IDENTIFIER)
    logging.getLogger(logger).addHandler(_Handler())
