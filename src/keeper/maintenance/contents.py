"""Find out, in the background, what fills a database that the keeper cannot shrink."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import background
import errors
from cluster.maintenance.model import Contents, Options, Prefix
from etcd.client.api import Client
from etcd.usage import tally
from machine import untrusted

if TYPE_CHECKING:
    from backup import keeper_files

log = logging.getLogger("etcd-keeper")

_TOP = 3  # prefixes
_PREFIX_LENGTH = 48  # characters
_PAGE_TIMEOUT = 60.0  # seconds to read one page of keys
# Seconds to wait for a new scan, so that the result of a quick scan is included in the first
# status message.
_FIRST_WAIT = 5.0


class ContentsScanner:
    """Reads all keys of this unit's member in a background thread.

    The scan takes minutes for a large database. It must not block the keeper, which has to notice
    if the operator raises the quota meanwhile.
    """

    def __init__(self) -> None:
        self._task = background.Task("key-scan")
        self._in_use = 0
        self._contents = Contents()

    def reset(self) -> None:
        """Make the next call of `latest` scan again."""
        self._task.stop(0)
        self._in_use = 0
        self._contents = Contents()

    def latest(self, config: keeper_files.Config, options: Options, in_use: int) -> Contents:
        """Return the result of the latest scan of the keys.

        Start a new scan if `in_use`, the bytes in use in the database, has changed by more than a
        tenth since the last scan, or if that scan failed unexpectedly.
        """
        outdated = self._task.error or 10 * abs(in_use - self._in_use) > in_use
        if outdated and not self._task.running:
            self._in_use = in_use
            self._task.start(lambda: self._scan(config, options, in_use))
            self._task.wait(_FIRST_WAIT)
        return self._contents

    def _scan(self, config: keeper_files.Config, options: Options, in_use: int) -> None:
        try:
            with Client([config.local], config.tls, _PAGE_TIMEOUT) as client:
                found, live = tally.find_largest(client, _TOP)
        except errors.CompactedError:  # the scanned revision was compacted: scan again next time
            self._in_use = 0
            return
        except errors.EtcdError as error:
            log.warning("Cannot determine which key prefixes fill the database: %s", error)
            return
        prefixes = tuple(
            Prefix(untrusted.printable(each.label, _PREFIX_LENGTH), each.live_bytes)
            for each in found
        )
        retains = bool(options.keep_seconds or options.keep_revisions)
        self._contents = Contents(prefixes, history=retains and 2 * live < in_use)
