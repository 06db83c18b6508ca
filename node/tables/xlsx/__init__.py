"""Streams the cells of an Excel workbook (ECMA-376), within the limits of `node.base.file_limits`."""
