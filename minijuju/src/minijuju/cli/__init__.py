"""The command line, which imitates that of `juju`."""
