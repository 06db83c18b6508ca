"""The steps behind `node.api.stats`."""
