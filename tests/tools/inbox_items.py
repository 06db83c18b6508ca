"""Finds what the source declares about the inbox's items."""

import ast

from tests.tools import ROOT


def declared(field):
    """All literal values of one field of `InboxItem`."""
    values = set()
    for path in (ROOT / "node/app").rglob("*.py"):
        source = path.read_text()
        if "InboxItem(" not in source:
            continue
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.keyword) and node.arg == field and isinstance(node.value, ast.Constant):
                values.add(node.value.value)
    return values
