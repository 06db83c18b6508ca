"""Excludes persons from data sets. See docs/opt-out.md."""
