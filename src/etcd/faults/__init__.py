"""Detects members that are stalled or whose data has diverged."""
