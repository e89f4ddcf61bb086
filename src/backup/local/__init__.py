"""Local snapshots, which each unit keeps on its own data disk while there is no remote."""
