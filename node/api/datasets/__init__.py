"""Adds, derives, inspects and reads the data sets of `node.api.data`."""
