"""Stores measured figures, and generates the performance page of the manual from them."""
