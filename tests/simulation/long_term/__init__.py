"""Runs the charm's renewal and retention code through twelve simulated years.

`application.py` runs the real hooks' phases and the real planner on `ops.testing`. Only the clock,
the etcd processes and the remote are fakes. `world.py` moves the clock, and plays an operator who
does nothing until something has been announced for 30 days. Everything else is a `Participant`.
"""
