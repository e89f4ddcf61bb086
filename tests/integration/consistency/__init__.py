"""`make proof`: inject faults while clients use a cluster, and check every response."""
