"""The work of a restore on one unit.

The leader verifies the source (`local_file`, if it is a file), and publishes a proposal for a new
generation (`propose`). The unit that has the file serves it to the others (`sharing`). Each unit
fetches the snapshot and restores it next to its running data (`prepare`). When all are ready, the
planner commits the generation and the units switch to it (`cluster.rules.restore`).
"""
