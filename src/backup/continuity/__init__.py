"""Notices when the backup folder and the cluster no longer agree with what the charm last knew.

Either of the two can go back in time. `missing` finds a folder that may be the wrong place, and
`reverted` finds a cluster that is behind its own backups. In both cases the charm stores no backup
and no segment in the folder, and deletes nothing there, until the cause is gone.
"""
