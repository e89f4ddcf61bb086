"""The controller's daemon, its API, and the client that the command line uses."""
