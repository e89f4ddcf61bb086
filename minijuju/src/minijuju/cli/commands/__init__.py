"""The commands, by subject. Each takes a `context.Context` and returns an exit code.

A command's docstring is also its `--help` text.
"""
