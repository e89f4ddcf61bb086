"""Taking over a running cluster: its preconditions, the operator's requests, and the rules."""
