"""Turns a statistical procedure into rounds of exact integer sums."""
