"""Approves and runs linkages. See docs/internals/linkage.md.

Read `channel`, `run` and `agent`, in that order.
"""
