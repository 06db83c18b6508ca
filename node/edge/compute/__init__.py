"""Implementations of `node.base.work.WorkEngine`, which run task items on this organisation's machines."""
