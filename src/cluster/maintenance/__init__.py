"""When to defragment, and how to recover from NOSPACE. The keeper runs this policy."""
