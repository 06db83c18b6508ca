"""The options that `job new` shares with other commands."""

from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from node.cli.basics import CommandError
from node.learning.spec.families import DRAFTABLE

ReadAs = Annotated[
    list[str] | None,
    typer.Option("--read-as", help="How to read an ambiguous file, such as day-first. See docs/formats.md#hints."),
]
AcceptHeader = Annotated[
    bool,
    typer.Option(
        "--accept-header", help="Accept column names that resemble the rows. Published names can never be erased."
    ),
]
Missing = Annotated[
    list[str] | None,
    typer.Option(
        "--missing",
        metavar="COLUMN=CODE",
        help="A code that means missing in your data, such as age=999. May be repeated.",
    ),
]
Real = Annotated[
    list[str] | None,
    typer.Option(
        "--real",
        metavar="COLUMN=VALUE",
        help="A real value that only looks like a missing-value code. May be repeated.",
    ),
]
SiteArguments = Annotated[
    list[str] | None,
    typer.Option(
        "--site-argument",
        metavar="NAME=VALUE",
        help="Your value for an argument of the script that the job lets each site set, such as batch-size=8. May be "
        "repeated.",
    ),
]
ExtraFiles = Annotated[
    list[Path] | None,
    typer.Option(
        "--file",
        help="With --script or --flower: a file or folder to send to all participants, such as pretrained weights. "
        "May be repeated.",
    ),
]
EnvironmentOption = Annotated[
    str,
    typer.Option(
        "--environment",
        help="The virtual environment in which the script or program runs here: its folder, or its name in node.toml.",
    ),
]
ScriptArguments = Annotated[
    list[str] | None, typer.Argument(help="With --script: the script's own arguments, after `--`.", show_default=False)
]
RunConfig = Annotated[
    list[str] | None,
    typer.Option(help="With --flower: override the app's run config, such as 'lr=0.1 name=\"cnn\"', or a TOML file."),
]
NodeConfig = Annotated[
    list[str] | None,
    typer.Option(help="With --flower: add to every member's node config, such as 'dataset-path=\"{data-path}\"'."),
]


if TYPE_CHECKING:
    ModelName = StrEnum
else:
    ModelName = StrEnum("ModelName", list(DRAFTABLE))
    """The choices for `--model`."""


def reject_arguments(arguments: list[str] | None) -> None:
    """Raise a usage error for arguments that only a script can take."""
    if arguments:
        raise typer.BadParameter(f"unexpected extra argument {arguments[0]!r}; only --script takes further arguments")


def reject_options(applies_to: str, **options: object) -> None:
    """Raise `CommandError` if one of the options was given."""
    if given := [name for name, value in options.items() if value]:
        raise CommandError(f"--{given[0].replace('_', '-')} applies only to {applies_to}")
