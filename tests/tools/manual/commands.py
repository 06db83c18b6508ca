"""The reference of the `lepton` command, from its help texts."""

import re
from collections.abc import Iterator
from typing import Any

import typer
from typer.main import get_command

from node.cli.main import lepton
from tests.tools.manual.docstrings import anchor, code, markdown, table


def page() -> Iterator[str]:
    """The page's blocks."""
    root = get_command(lepton)
    yield "# Commands"
    yield (
        "Every command has `--help`, and exits with 0 only on success. Most have the flag `--json`, as their tables\n"
        'show: they then print one document, or `{"error": …, "code": …}` if they have no result. In\n'
        f"{' and '.join(_writing_json(root, 'lepton'))}, `--json` names a file instead."
    )
    yield (
        "Any unique prefix of an id works. Unbounded lists, such as jobs and requests, show the newest 200 entries;\n"
        "look up older ones by id."
    )
    yield table(("command", "purpose"), _summaries(root, "lepton"))
    yield "These options go before the command:"
    yield _parameters(root)
    for name, command in _subcommands(root):
        yield from _command(command, f"lepton {name}", "##")


def _command(command: Any, path: str, level: str) -> Iterator[str]:
    paragraphs = command.help.split("\n\n")
    examples = [text for text in paragraphs if text.startswith(("Example: ", "lepton "))]
    yield f"{level} {path}"
    yield markdown("\n\n".join(text for text in paragraphs if text not in examples))
    if not _subcommands(command):
        arguments = [_usage(one) for one in command.params if one.param_type_name == "argument"]
        yield code("text", " ".join([path, "[OPTIONS]", *arguments]))
    yield _parameters(command)
    if examples:
        yield code("sh", "\n".join(map(_example, examples)))
    for name, subcommand in _subcommands(command):
        yield from _command(subcommand, f"{path} {name}", "###")


def _example(paragraph: str) -> str:
    """One line of shell. In a help text, a comment follows its command after a gap."""
    return re.sub(r"(  +)", r"\1# ", paragraph.removeprefix("Example: ").replace("\n", " "), count=1)


def _subcommands(command: Any) -> list[tuple[str, Any]]:
    names = command.list_commands(None) if hasattr(command, "list_commands") else []
    return [(name, found) for name in names if not (found := command.get_command(None, name)).hidden]


def _writing_json(command: Any, path: str) -> Iterator[str]:
    """The commands whose `--json` takes a value."""
    if any("--json" in parameter.opts and not parameter.is_flag for parameter in command.params):
        yield f"`{path}`"
    for name, subcommand in _subcommands(command):
        yield from _writing_json(subcommand, f"{path} {name}")


def _summaries(group: Any, path: str) -> Iterator[tuple[str, str]]:
    for name, command in _subcommands(group):
        yield f"[`{name}`](#{anchor(f'{path} {name}')})", command.help.partition("\n\n")[0]


def _usage(argument: Any) -> str:
    name = argument.name.upper() + ("..." if argument.nargs == -1 else "")
    return name if argument.required else f"[{name}]"


def _parameters(command: Any) -> str:
    rows = []
    for parameter in command.params:
        # The help of the completion options depends on the shell.
        if parameter.hidden or parameter.name.endswith("_completion"):
            continue
        signature, description = parameter.get_help_record(typer.Context(command))
        name, _, kind = signature.partition(" <")
        if parameter.param_type_name == "argument":
            name = _usage(parameter)
        kind = re.sub(r"list\[(.*)\]", r"\1", kind.removesuffix(">")).removesuffix(" range").replace("|", ", ")
        rows.append((f"`{name.strip()}`", kind, re.sub(r"  \[(.*)\]$", r" (\1)", description).replace("<=", " ≤ ")))
    return table(("parameter", "value", "meaning"), rows)
