"""Chained sums."""
