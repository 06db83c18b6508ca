"""Turns a report into HTML and SVG. Names that users chose stay text."""
