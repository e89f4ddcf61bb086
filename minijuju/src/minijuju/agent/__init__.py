"""Unit agents, which run hooks and actions, and the hook tools that charms call."""
