"""One systemd-nspawn container, with its control group, disk and network."""
