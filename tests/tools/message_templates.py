"""Finds the templates of all messages in the source."""

import ast
from functools import cache
from pathlib import Path
from string import Formatter
from typing import NamedTuple

import node
from node.base import read_hints

SOURCE = Path(node.__file__).parent
CONSTRUCTORS = ("Message.of", "Message.error", "Message.finding", "Message.note")


class Template(NamedTuple):
    file: str
    code: str
    text: str
    arguments: set[str | None]
    constructor: str


@cache
def templates():
    found = []
    for path in SOURCE.rglob("*.py"):
        if "Message." not in (source := path.read_text()):
            continue
        for call in ast.walk(ast.parse(source)):
            if isinstance(call, ast.Call) and ast.unparse(call.func) in CONSTRUCTORS:
                *codes, text = call.args
                assert not isinstance(text, ast.JoinedStr), f"{path}:{call.lineno} would interpret a value"
                if isinstance(text, ast.Constant):
                    code = _code_of(codes[0]) if codes else ""
                    arguments = {keyword.arg for keyword in call.keywords}
                    file = path.relative_to(SOURCE).as_posix()
                    found.append(Template(file, code, text.value, arguments, ast.unparse(call.func)))
    return found


def _code_of(argument):
    """A literal code, or the value of a constant that the readers of tables share."""
    if isinstance(argument, ast.Name):
        return getattr(read_hints, argument.id, "")
    return getattr(argument, "value", "")


def fields_in(template):
    names = {name for _, name, _, _ in Formatter().parse(template) if name is not None}
    return {name for name in names if not name.startswith(("lepton ", "--"))}
