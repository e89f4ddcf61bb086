"""Records which revisions a revert wrote, so that its undo can identify clients' writes.

Every transaction of a revert also creates an empty key, `/etcd-charm/reverts/REVERT/RANDOM`. etcd
gives that key the transaction's revision. The journal is therefore complete wherever the revert is
killed, and every unit can read it. `REVERT` is a hash of the revert's revisions and selection, so
a repeated command adds to the same journal.
"""

from __future__ import annotations

import hashlib
import secrets

import msgspec

from backup.admin.undelete.selection import Selection
from cluster.access.model import REVERTS_PREFIX
from etcd.client import bulk
from etcd.client.api import Client

MAX_JOURNALS = 20  # the number of most recent reverts that can be undone
_ROOT = REVERTS_PREFIX.encode()


class Journal:
    """The journal of one revert. Its methods can raise `errors.EtcdError`."""

    def __init__(self, client: Client, selection: Selection, revision: int, until: int) -> None:
        """Name the journal of a revert of the changes after `revision`, up to `until`."""
        self._transport = client.transport
        # This list is a stored format: another order or length would hide the existing journals.
        keys = [selection.prefix, selection.namespace, selection.include, selection.exclude]
        digest = hashlib.sha256(msgspec.json.encode([revision, until, *keys])).hexdigest()
        self._folder = _ROOT + f"{digest[:16]}/".encode()

    def make_entry(self) -> bulk.NewKey:
        """Return the key to add to the revert's next transaction."""
        return bulk.NewKey(self._folder + secrets.token_hex(8).encode(), b"", 0)

    def read_revisions(self) -> set[int]:
        """Return the revisions that the revert wrote, in all of its runs."""
        entries = bulk.iter_prefix(self._transport, self._folder, consistent=False)
        return {entry.mod_revision for entry in entries}

    def prune_others(self) -> None:
        """Delete the oldest other journals, so that at most `MAX_JOURNALS` stay with this one."""
        last_written: dict[bytes, int] = {}
        for entry in bulk.iter_prefix(self._transport, _ROOT, consistent=False):
            folder = entry.key.rpartition(b"/")[0] + b"/"
            last_written[folder] = max(last_written.get(folder, 0), entry.mod_revision)
        others = last_written.keys() - {self._folder, _ROOT}
        newest_first = sorted(others, key=last_written.__getitem__, reverse=True)
        for folder in newest_first[MAX_JOURNALS - 1 :]:
            bulk.delete_prefix(self._transport, folder)
