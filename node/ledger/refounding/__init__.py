"""Refounding: the remaining members of a network that has lost its quorum continue its state on a new chain.

`carry` has each contract's rule, `successor` derives the new genesis and its first block, and `record` verifies what
the founders pass between them. See `docs/internals/refounding.md`.
"""
