"""Presents results to the analyst: p-values and intervals, tables, figures and files.

A saved page is verified by rendering it again, so the output of a released page format never changes, not even its
wording. Where formats differ, the code branches on `Analysis.page_format`. See docs/internals/reports.md.
"""
