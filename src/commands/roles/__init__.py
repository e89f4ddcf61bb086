"""Commands that change the application's role: takeover and standby."""
