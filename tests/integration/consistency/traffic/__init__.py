"""Clients, watchers and probers that send requests continuously and record the results."""
