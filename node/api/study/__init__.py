"""The steps behind `node.api.studies`."""
