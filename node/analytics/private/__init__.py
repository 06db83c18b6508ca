"""Differentially private queries. See docs/internals/private-statistics.md."""
