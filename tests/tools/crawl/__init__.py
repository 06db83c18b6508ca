"""Crawls the dashboard of a network that has every state of every kind of record. See docs/internals/testing.md.

`history` builds the network, and `census` says which states it lacks. `crawler` follows the links and submits the
forms, and `checks` judges each page.
"""
