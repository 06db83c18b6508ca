"""The options and texts of `node.api.linkages`."""
