"""Random histories of backups: the real keepers and commands, on a simulated world.

`world` has the clock, the stores, etcd and the machines' disks. `seams` connects the charm's code
to them, and replaces only I/O. `archiver` stands in for the archiver's process, around its real
choice of where to start. `history` plays events, `invariants` judges the result of each, and
`bugs` has deliberate faults that the histories must find.

    python -m simulation.backups --histories 100000
"""
