"""Turns a report into text, CSV, Excel, SVG or HTML. Names that users chose stay text in every format."""
