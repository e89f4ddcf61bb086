"""The settings and state that every part of a hook shares."""
