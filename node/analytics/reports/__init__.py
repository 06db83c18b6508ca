"""Presents results to the analyst: p-values and intervals, tables, figures and files.

Saved pages are verified by rendering them again, so `format1` to `format4` are frozen. `build` selects the format that
every output uses. Read `node.documents.result_page` before changing a report.
"""
