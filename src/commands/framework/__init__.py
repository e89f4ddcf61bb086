"""Registration, parameters and results, and what a command runs against."""
