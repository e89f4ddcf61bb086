"""Records etcd's changes, and replays them onto a snapshot."""
