"""Turns a report into text, HTML, SVG, CSV or Excel. Names that users chose stay text in every format."""
