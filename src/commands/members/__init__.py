"""Commands that inspect, maintain and upgrade the members."""
