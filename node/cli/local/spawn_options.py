"""The options of `lepton spawn`."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from node.ledger.contracts.training import PARTICIPANTS_MAX, ROUNDS_MAX

SEED_MAX = (1 << 53) - 1
"""The largest seed that a training recipe accepts."""


class RuleName(StrEnum):
    """The choices for `--rule`."""

    FEDAVG = "fedavg"
    TRIMMED_MEAN = "trimmed_mean"
    MEDIAN = "median"


Scenario = Annotated[
    str,
    typer.Option(
        help="A built-in scenario (credit, digits, drives, flights, heart or traffic), or a folder with a job.toml or "
        "job.json and one data file per organisation, such as north.csv."
    ),
]


class ModelName(StrEnum):
    """The models that can replace a scenario's."""

    TREES = "trees"


Model = Annotated[ModelName | None, typer.Option(help="Train gradient-boosted trees instead of the scenario's model.")]
Members = Annotated[
    int | None,
    typer.Option(
        min=1,
        max=PARTICIPANTS_MAX,
        help="Number of members. Default: one per data file. With more, the files are partitioned.",
    ),
]
Rounds = Annotated[
    int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the scenario's.")
]
Seed = Annotated[int, typer.Option(min=0, max=SEED_MAX, help="Random seed for the train/test split and for training.")]
Secure = Annotated[
    bool | None,
    typer.Option(
        "--secure/--no-secure",
        help="Use secure aggregation, so that members see only the sum of the updates. Default: the job file's "
        "setting, or on with three or more members and FedAvg.",
        show_default=False,
    ),
]
Rule = Annotated[
    RuleName | None,
    typer.Option(
        help="The aggregation rule. trimmed_mean and median tolerate malicious updates, but exclude --secure. "
        "Default: the job file's, or fedavg."
    ),
]
Epsilon = Annotated[
    float | None,
    typer.Option(help="Train with differential privacy at this epsilon. Smaller values add more noise."),
]
Keep = Annotated[bool, typer.Option("--keep", help="Leave the network running afterwards, with an approved study.")]
Dir = Annotated[Path | None, typer.Option(help="Where to create the network. Default: a new folder in clusters/.")]
JsonFile = Annotated[Path | None, typer.Option(metavar="FILE", help="Also write the results to this JSON file.")]
Script = Annotated[Path | None, typer.Option(help="Run this training script instead of a scenario.")]
Flower = Annotated[Path | None, typer.Option(help="Run the Flower app in this folder instead of a scenario.")]
Data = Annotated[
    list[Path] | None,
    typer.Option(help="With --script or --flower: a file or folder for all members, or one for each if repeated."),
]
Missing = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ORG:COLUMN=CODE",
        help="A code that means missing in one organisation's file, such as north:age=999. Without ORG:, it "
        "applies to all files. May be repeated.",
    ),
]
Real = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ORG:COLUMN=VALUE",
        help="A real value that only looks like a missing-value code; ORG: is optional. May be repeated.",
    ),
]
ReadAs = Annotated[
    list[str] | None,
    typer.Option(
        metavar="ORG:HINT",
        help="How to read an ambiguous file, as in `job approve`; ORG: is optional. May be repeated.",
    ),
]
