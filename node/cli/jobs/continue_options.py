"""The options of `lepton job continue`."""

from pathlib import Path
from typing import Annotated

import typer

from node.ledger.contracts.training import ROUNDS_MAX

ScriptOptions = Annotated[
    list[str] | None,
    typer.Argument(help="Options for the script, after `--`. Its other arguments stay.", show_default=False),
]
MoreRounds = Annotated[
    int | None,
    typer.Option(min=1, max=ROUNDS_MAX, help="Number of additional rounds. Default: as many as the old job had."),
]
Added = Annotated[
    list[str] | None, typer.Option(help="A member to add, which receives the old job's model. May be repeated.")
]
Removed = Annotated[list[str] | None, typer.Option(help="A participant to leave out. May be repeated.")]
Settings = Annotated[
    list[str] | None,
    typer.Option(
        "--set",
        metavar="FIELD=VALUE",
        help="Replace a field of the job file, such as recipe.training.learning_rate=0.01. May be repeated.",
    ),
]
NewScript = Annotated[Path | None, typer.Option(help="A new version of the training script. Needs --data.")]
NewProgram = Annotated[Path | None, typer.Option(help="A new version of a custom program: a file or folder.")]
TrialData = Annotated[
    Path | None, typer.Option(help="Your data, with which a changed script runs here up to its loop.")
]
NewFiles = Annotated[
    list[Path] | None,
    typer.Option(help="With --script: a further or changed file to send to all participants. May be repeated."),
]
ResumeSchedule = Annotated[
    bool, typer.Option("--resume-schedule", help="Go on with the learning-rate schedule instead of starting it again.")
]
