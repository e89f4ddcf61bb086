"""A standby: an application without a cluster that follows another application's backups.

The followed application is the *primary*. The two never connect to each other. The standby reads
the primary's folder on the remote (`follower`), and keeps the newest backup and the changes since
on its own disk (`mirror`). A promotion builds a snapshot from these, and restores it as a file.
"""
