"""Turns a report into text, CSV or Excel. Names that users chose stay text in every format."""
