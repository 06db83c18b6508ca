"""Rejects an option that takes one file if it is given twice. The parser would silently keep only the last."""

from collections import Counter
from inspect import signature
from pathlib import Path
from typing import Any, Final, get_args

from node.cli.basics import CommandError

_DATA_OPTIONS: Final = {"--data", "--dataset", "--file", "--schema"}
"""They may also name a data set or a schema, so their type is text."""


def reject_repeated_files(command: Any) -> None:
    """Add the check to a command, or to a group's loaded commands."""
    if hasattr(command, "commands"):
        for subcommand in filter(None, command.commands.values()):
            reject_repeated_files(subcommand)
        return
    parse_args = command.parse_args

    def parse_checked(context: Any, words: list[str]) -> Any:
        _, _, given = command.make_parser(context).parse_args(list(words))
        for parameter, count in Counter(given).items():
            if count > 1 and takes_one_file(command, parameter) and not context.resilient_parsing:
                raise CommandError(f"{parameter.opts[0]} takes one value in this command, but was given {count} times")
        return parse_args(context, words)

    command.parse_args = parse_checked


def takes_one_file(command: Any, parameter: Any) -> bool:
    """Whether this is an option whose one value is a file, a folder or a data set."""
    if parameter.param_type_name != "option" or parameter.multiple:
        return False
    declared = signature(command.callback).parameters.get(parameter.name)
    return (declared is not None and _has_path(declared.annotation)) or not _DATA_OPTIONS.isdisjoint(parameter.opts)


def _has_path(annotation: object) -> bool:
    return annotation is Path or any(map(_has_path, get_args(annotation)))
