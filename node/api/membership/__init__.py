"""The steps behind `node.api.network`."""
