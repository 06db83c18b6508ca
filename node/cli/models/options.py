"""The arguments and options that the `lepton model` commands share."""

import shlex
from pathlib import Path
from typing import Annotated

import typer

from node.cli.basics import CommandError, suggest

ModelFile = Annotated[
    Path | None, typer.Option("--model", help="A safetensors file to use instead of a job. Needs no daemon.")
]

VersionArgument = Annotated[
    str,
    typer.Argument(
        help="A job id or prefix, for the job's final model. Add /ROUND for the model of one round, such as 3f9a/7."
    ),
]

AcceptedRanges = Annotated[
    list[str] | None,
    typer.Option(metavar="COLUMN", help="Short for --accept out-of-range:COLUMN. May be repeated."),
]


def model_source(model: Path | None, version: str) -> Path | str:
    """Return the model that the user named. Raises `CommandError` unless exactly one was given."""
    if (model is None) == (not version):
        raise CommandError("specify either a job's model (such as 3f9a or 3f9a/7) or --model FILE")
    return model or version


def model_command(name: str, model: Path | None, version: str) -> str:
    """Another `lepton model` command for the same model."""
    source = version or f"--model {shlex.quote(str(model))}"
    return f"{suggest(f'model {name}')} {source}"
