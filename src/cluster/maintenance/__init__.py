"""When to defragment, and how to recover from NOSPACE.

The keeper, the charm's background service on each machine, runs this policy.
"""
