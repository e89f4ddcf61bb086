"""Works out whose backups are stored, and whether they continue the cluster's history.

`assessment` gives the one answer that the keeper and all commands use, and `backup.pitr.choice`
chooses the data to restore from it. `left_out` says what that passes over, and
`promise` which writes it has. All four are pure.

The folder and the cluster can each go back in time. `missing` remembers what a folder held, and
`reverted` asks the cluster whether it has the stored writes. In both cases the charm stores no
backup and no segment in the folder, and deletes nothing there, until the cause is gone.
`forks` finds a secondary remote that has another history than the primary.
"""
