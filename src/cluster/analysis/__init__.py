"""Questions that the rules ask about a view."""
