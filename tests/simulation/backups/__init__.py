"""Random histories of backups: the real keepers and commands, in a simulated world.

- `world` has the applications, their machines, and the truth about their data.
- `store`, `etcd` and `world.Clock` implement the ports of `backup.host` and `keeper.host`.
  `archiver` steps the real archiver in place of its process and threads.
- `juju` stands in for Juju, and calls the functions that hooks and actions call.
- `seams` replaces what belongs to the process, such as its clock, threads and state files.
- `runner` drives the processes, `events` has everything that can happen, and `history` plays a
  random series of those.
- `invariants` and `promises` check that nothing is lost, `duties` and `pace` that work is done in
  time and only when needed, `leftovers` that nothing stays too long, and `records` that reports
  are true. `heir` checks the promise of `health` against a restore by a new application.
  `tests/mutation` measures them all.

    python -m simulation.backups --histories 100000
    python -m simulation.backups --show SEED
"""
