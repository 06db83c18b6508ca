"""Presents results to the analyst: p-values and intervals, tables, figures and files.

Saved pages are verified by rendering them again, so read `node.app.formats.result_page` before changing any output.
"""
