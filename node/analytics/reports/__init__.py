"""Presents results to the analyst: p-values and intervals, tables, figures and files."""
