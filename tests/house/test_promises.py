"""Every command, option, Python name and JSON key of a released version is still there."""

import inspect
from importlib import import_module
from pathlib import Path

from typer.main import get_command

from node.cli.main import lepton

RELEASED = Path(__file__).parents[1] / "cluster" / "released"


def promised(kind):
    lines = [line for path in RELEASED.glob(f"*.{kind}.txt") for line in path.read_text().splitlines()]
    assert lines
    return lines


def has_command(command, words):
    if command is None or not words:
        return command is not None
    if words[0].startswith(("-", "<")):
        return any(words[0].strip("<>") in (*one.opts, *one.secondary_opts) for one in command.params)
    return has_command(command.get_command(None, words[0]), words[1:])


def has_name(module, name):
    if name.endswith("]"):
        shape, _, key = name.removesuffix("]").partition("[")
        return key in getattr(getattr(import_module(module), shape, None), "__annotations__", ())
    path, _, parameter = name.removesuffix(")").partition("(")
    found = import_module(module)
    for part in path.split("."):
        if not hasattr(found, part):
            return False
        found = getattr(found, part)
    return not parameter or parameter in inspect.signature(found).parameters


def test_released_commands_and_options_are_still_there():
    root = get_command(lepton)

    assert [line for line in promised("commands") if not has_command(root, line.split()[1:])] == []


def test_released_python_names_are_still_there():
    assert [line for line in promised("api") if not has_name(*line.split())] == []
