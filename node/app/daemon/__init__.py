"""The daemon: `main` runs it, `assembly` wires its components, and `handlers` serves operator calls."""
