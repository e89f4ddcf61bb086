"""Copies deleted or overwritten keys from an earlier revision into the running cluster.

`procedure` runs these steps:

1. `selection` checks which keys the operator asked for.
2. `past` finds the revision, and a server that can read it: the cluster itself if it has not
   compacted that revision, or else a temporary etcd built from a backup and the archive. If only a
   Kubernetes namespace is given, `kubernetes` finds the revision at which its deletion began.
   For other keys without a point in time, `search` finds the most recent deletion: `scans` lists
   the deletes, and `grouping` decides which belong together.
3. `planner` compares that revision with the present, and records in a `plan` which keys to restore
   and which to skip. `ordering` decides in which order they are written. The planner also finds
   what the operator must repair afterwards.
4. `writer` writes the keys in order. It never replaces a value that the plan did not see, so
   clients can write meanwhile, and an interrupted run can be repeated.

A *revert* also replaces values, except those of `running_clients`. It keeps a `journal` of its
transactions. `undo` plans the inverse from that, in place of step 3.

`kubernetes` knows how the API server names its keys and encodes its objects.
"""
