"""Measures how many small changes to the decisions about backups `make test` notices.

Each mutant changes one operator, condition or call in a pure function (`mutants`). It is caught if
a quick unit test fails (`quick_tests`), or else one of the short run's histories (`histories`).
`equivalent.txt` names the mutants that were read, and found to change no behaviour.
"""
