"""Decides whether a version of a data set may be used, and opens it."""
