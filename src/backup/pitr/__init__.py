"""Point-in-time recovery: rebuilds the keyspace as it was at any archived revision.

The remote holds backups and a change archive (`archive`). The archive is a series of segments,
each with the watch events of a range of revisions. A segment's name gives its revisions and times,
so a listing is enough to work out what can be restored.

A recovery has three steps:

1. `history` turns the requested time into a revision. It downloads the segment that covers the
   time, and takes the last change that had reached the archiver by then.
2. `choice` chooses a base backup. A later backup can be truncated to the revision, if
   etcd had not compacted it yet. An earlier backup can be rolled forward, if the segments in
   between have no gap. Backups that this application signed come first, then those whose users
   and roles match best (`auth_history`), then the cheapest to rebuild.
3. `rebuild` edits the downloaded snapshot offline. After rolling forward, it checks the result
   against a hash that a live member reported, if the archive has one. The result is then
   restored like any other snapshot.

Before step 3, the leader checks that the plan has one history (`lineage`), counts the keys whose
TTL is unknown (`lease_check`), and records which segments every unit must read (`segment_list`).

After a restore, `tail` archives the replaced cluster's last writes, so they stay recoverable too.
"""
