"""The work of one hook: observe, plan, act, and publish the result."""
