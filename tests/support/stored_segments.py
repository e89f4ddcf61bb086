"""Write real segment files to a store, named and linked as the archiver does it."""

from __future__ import annotations

import pathlib
import tempfile
import time

from backup.pitr.archive import Segment
from etcd.changelog import segment
from support import watch_messages


class Line:
    """The segments of one archiver. Revision N puts `value` into the key `N`."""

    def __init__(self, store, keys, after: int, cluster_id: int = 7, folder: str = "here") -> None:
        self.store, self.keys, self.value, self.cluster_id = store, keys, b"v", cluster_id
        self.folder = folder
        self.last, self.until, self.previous = after, float(int(time.time()) - 1000), ""

    def add(self, last: int, seconds: float = 10.0, arrived: int = 1, polls=()) -> Segment:
        """Store the revisions up to `last`, which were written during `seconds`.

        They `arrived` at that Unix time in nanoseconds. `polls` are readings of the revision.
        """
        header = segment.Header(
            self.cluster_id, 1, "3.6.0", 1, "t", self.previous, revision_readings=polls
        )
        with tempfile.TemporaryDirectory() as folder:
            path = pathlib.Path(folder, "next")
            writer = segment.SegmentWriter(path, self.cluster_id, self.last)
            for revision in range(self.last + 1, last + 1):
                put = watch_messages.put(revision, b"%d" % revision, self.value)
                writer.add(arrived, watch_messages.response(put, cluster_id=self.cluster_id))
            self.previous = writer.finish(header)[1]
            times = self.until, self.until + seconds
            made = Segment(self.cluster_id, self.last + 1, last, *times, self.previous[:32])
            made = made.signed(self.keys, time.time())
            self.store.put_bytes(f"{self.folder}/archive/{made.name}", path.read_bytes())
        self.last, self.until = last, made.ended
        return made


def cut(store, stored: Segment) -> None:
    """Damage a stored segment, as an interrupted upload does."""
    store.put_bytes(f"here/archive/{stored.name}", b"cut")
