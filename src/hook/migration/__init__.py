"""Converts what an earlier release stored, so that other modules know only today's formats.

There are two parts, and both run before the reconcile:

1. Each unit converts its own machine (`procedure.convert_machine`), before the keeper restarts.
2. The Juju leader converts the application's records (`records.convert_records`).

Both run in `upgrade-charm`. That is not enough: Juju skips the hook on a unit that it refreshes
while a hook is failing, and a leader may be dead during the refresh. So every hook asks `pending`
whether a part is still due, and whichever unit leads next does the leader's part.

Each step can be repeated, and does nothing if there is nothing to convert. A record that only
lacks newer fields needs no step, because those fields have defaults. Nor does anything that
outlives a refresh, such as a backup, an export or a data directory. Its reader accepts every
format. The same holds for a CA, which cannot be changed, and for the keeper's reports, which the
previous keeper writes until it restarts.
"""
