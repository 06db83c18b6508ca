"""Finds the templates of all messages in the source."""

import ast
import re
from functools import cache
from pathlib import Path
from string import Formatter
from typing import NamedTuple

import node
from node.base import read_hints
from node.web.i18n import catalogue

SOURCE = Path(node.__file__).parent
CONSTRUCTORS = ("Message.of", "Message.error", "Message.finding", "Message.note")


class Template(NamedTuple):
    file: str
    code: str
    text: str
    arguments: set[str | None]
    constructor: str

    @property
    def key(self):
        return key_of(self.text)

    @property
    def has_words(self):
        """False if it only passes other messages on."""
        return any(re.search("[a-z]", literal) for literal, *_ in Formatter().parse(self.text))


@cache
def templates():
    found = []
    for path in SOURCE.rglob("*.py"):
        if "Message." in (source := path.read_text()):
            found += _templates_in(path.relative_to(SOURCE).as_posix(), ast.parse(source))
    return found


def _templates_in(file, tree):
    nodes = list(ast.walk(tree))
    assignments = sorted(
        (one for one in nodes if isinstance(one, ast.Assign | ast.AnnAssign)), key=lambda one: one.lineno
    )
    functions = [one for one in nodes if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)]
    for call in nodes:
        if not (isinstance(call, ast.Call) and isinstance(call.func, ast.Attribute) and call.args):
            continue
        if not isinstance(call.func.value, ast.Name) or (constructor := ast.unparse(call.func)) not in CONSTRUCTORS:
            continue
        assert not isinstance(call.args[-1], ast.JoinedStr), f"{file}:{call.lineno} would interpret a value"
        start = min((one.lineno for one in functions if one.lineno <= call.lineno <= one.end_lineno), default=0)
        visible = [one for one in assignments if one.col_offset == 0 or one.lineno > start]
        codes = _literals(call.args[0], visible) if len(call.args) > 1 else []
        arguments = {keyword.arg for keyword in call.keywords}
        texts = _literals(call.args[-1], visible)
        if len(texts) > 1:
            arguments.add(None)  # Each of the alternatives may use only some.
        for text in texts:
            for code in codes or [""]:
                yield Template(file, code, text, arguments, constructor)


def _literals(value, assignments):
    """The strings that an expression can be. A name stands for its last assignment above, or a shared constant."""
    match value:
        case ast.Constant(value=str()):
            return [value.value]
        case ast.IfExp():
            return [*_literals(value.body, assignments), *_literals(value.orelse, assignments)]
        case ast.Name():
            for one in reversed(assignments):
                target = one.targets[0] if isinstance(one, ast.Assign) else one.target
                if one.end_lineno < value.lineno and getattr(target, "id", "") == value.id:
                    return _literals(one.value, assignments)
            return [getattr(read_hints, value.id)] if hasattr(read_hints, value.id) else []
    return []


def fields_in(template):
    names = {name for _, name, _, _ in Formatter().parse(template) if name is not None}
    return {name for name in names if not name.startswith(("lepton ", "--"))}


def key_of(template):
    """A template as the dashboard's catalogues have it: without format specifications, and with `!r` as quotes."""
    quoted = re.sub(r"{(\w+)!r}", r"'{\1}'", template)
    return re.sub(r"{(\w+):[^}\s]*}", r"{\1}", quoted)


def entry_of(language, template):
    """What a page shows for a message's template; None if the catalogue has no entry."""
    return catalogue(language, "messages").get(template.code, catalogue(language, "texts").get(template.key))
