"""The steps behind `node.api.jobs` and `node.api.models`."""
