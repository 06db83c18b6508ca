"""Suggested commands quote other members' text, so that a shell reads it as one word."""

import ast
import re
import shlex
from pathlib import Path
from string import Formatter

import pytest

import node
from node.learning.flower.app import NodeConfig, Settings

pytestmark = pytest.mark.tier("ci")

COMMAND = re.compile(r"(\blepton( [\w@=/-]+)* |--[a-z-]+[ =])['\"]?[\w@=/.-]*$")
FREE_TEXT = re.compile(r"\b(column|level|cohort|label|purpose|unit|key|invite|exposure|reason|value)\b(?!\.data)")
"""Names of values that, unlike ids and the names of members and data sets, may contain any character."""


def parts_of(text):
    """The pairs of literal text and the expression that follows it, if any, in an f-string or a `Message`."""
    if isinstance(text, ast.JoinedStr):
        for part in text.values:
            yield (part.value, None) if isinstance(part, ast.Constant) else ("", ast.unparse(part.value))
    elif isinstance(text, ast.Call) and getattr(text.func, "attr", "") in ("of", "error", "warning", "note"):
        if ast.unparse(text.func.value) != "Message" or not isinstance(text.args[-1], ast.Constant):
            return
        fields = {keyword.arg: ast.unparse(keyword.value) for keyword in text.keywords}
        for literal, name, _, _ in Formatter().parse(text.args[-1].value):
            yield (literal, fields[name]) if name in fields else (literal + (name or ""), None)


def unquoted_arguments(source):
    nodes = list(ast.walk(ast.parse(source)))
    quoted = {call.args[0] for call in nodes if isinstance(call, ast.Call) and ast.unparse(call.func) == "shlex.quote"}
    for text in set(nodes) - quoted:
        before = ""
        for literal, value in parts_of(text):
            before += literal
            if value is None:
                continue
            if COMMAND.search(before) and FREE_TEXT.search(value) and not re.search(r"shlex|option|remedy", value):
                yield value
            before += "X"


def test_no_suggested_command_has_unquoted_free_text():
    sources = {path: path.read_text(encoding="utf-8") for path in Path(node.__file__).parent.rglob("*.py")}

    assert list(unquoted_arguments('f"run lepton data request {data} --purpose {purpose!r}"')) == ["purpose"]
    assert list(unquoted_arguments('Message.of("run {lepton stats km} --by {by}", by=column)')) == ["column"]
    unquoted = [(*path.parts[-2:], value) for path, source in sources.items() for value in unquoted_arguments(source)]
    # Pages of format 1 must keep their text to verify. Format 2 quotes it.
    assert unquoted == [("survival", "common.py", "column")]


def test_a_flower_apps_key_is_one_word():
    key = "a'; $(id) '"
    config = NodeConfig(Settings("", {}), "data", "files")

    with pytest.raises(KeyError) as raised:
        config[key]

    command = raised.value.__notes__[0].rpartition("that is ")[2].removesuffix(".")
    assert shlex.split(command) == ["--node-config", f'{key}="{{data-path}}"']
