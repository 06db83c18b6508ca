"""`lepton spawn`: try Lepton with a whole network on this machine."""

from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from node.cli.common import CommandError
from node.cli.draft_options import (
    ExtraFiles,
    ModelName,
    NodeConfig,
    RunConfig,
    ScriptArguments,
    reject_arguments,
    reject_options,
)
from node.ledger.contracts.training import PARTICIPANTS_MAX, ROUNDS_MAX

SEED_MAX = (1 << 53) - 1
"""The largest seed that a training recipe accepts."""


class RuleName(StrEnum):
    """The choices for `--rule`."""

    FEDAVG = "fedavg"
    TRIMMED_MEAN = "trimmed_mean"
    MEDIAN = "median"


def add_to(lepton: typer.Typer) -> None:
    """Add the command to the top level."""
    lepton.command()(spawn)


def spawn(
    context: typer.Context,
    arguments: ScriptArguments = None,
    scenario: Annotated[
        str,
        typer.Option(
            help="A built-in scenario (credit, digits, drives, flights or heart), or a folder with a job.json and "
            "one data file per organisation, such as north.csv."
        ),
    ] = "heart",
    model: Annotated[
        ModelName | None, typer.Option(help="Train gradient-boosted trees instead of the scenario's model.")
    ] = None,
    members: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=PARTICIPANTS_MAX,
            help="Number of members. Default: one per data file. With more, the files are partitioned.",
        ),
    ] = None,
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the scenario's.")
    ] = None,
    seed: Annotated[
        int, typer.Option(min=0, max=SEED_MAX, help="Random seed for the train/test split and for training.")
    ] = 0,
    secure: Annotated[
        bool | None,
        typer.Option(
            "--secure/--no-secure",
            help="Use secure aggregation, so that members see only the sum of the updates. Default: the job file's "
            "setting; in built-in scenarios, on with four or more members and FedAvg.",
            show_default=False,
        ),
    ] = None,
    rule: Annotated[
        RuleName | None,
        typer.Option(
            help="The aggregation rule. trimmed_mean and median tolerate malicious updates, but exclude --secure. "
            "Default: the job file's, or fedavg."
        ),
    ] = None,
    epsilon: Annotated[
        float | None,
        typer.Option(help="Train with differential privacy at this epsilon. Smaller values add more noise."),
    ] = None,
    keep: Annotated[
        bool, typer.Option("--keep", help="Leave the network running afterwards, with an approved study.")
    ] = False,
    dir: Annotated[
        Path | None, typer.Option(help="Where to create the network. Default: a new folder in clusters/.")
    ] = None,
    json: Annotated[Path | None, typer.Option(metavar="FILE", help="Also write the results to this JSON file.")] = None,
    script: Annotated[Path | None, typer.Option(help="Run this training script instead of a scenario.")] = None,
    flower: Annotated[
        Path | None, typer.Option(help="Run the Flower app in this folder instead of a scenario.")
    ] = None,
    data: Annotated[
        list[Path] | None,
        typer.Option(help="With --script or --flower: a file or folder for all members, or one for each if repeated."),
    ] = None,
    file: ExtraFiles = None,
    run_config: RunConfig = None,
    node_config: NodeConfig = None,
) -> None:
    """Run a federated learning demo on this machine.

    Starts one daemon per member, trains a model on real data, and compares it with local-only and centralized
    baselines. By default, four hospitals train a model that predicts heart disease.

    lepton spawn --scenario credit --rounds 5   loan data, five rounds

    lepton spawn --scenario ./own               your own job and data

    lepton spawn --model trees                  gradient-boosted trees

    lepton spawn --members 7 --seed 3           seven members

    lepton spawn --epsilon 4                    differential privacy

    lepton spawn --rule trimmed_mean            robust aggregation

    lepton spawn --keep --dir hospitals         keep the network running

    lepton spawn --script train.py --data ./d   a training script

    lepton spawn --flower ./my-app --data ./d   a Flower app

    Example: lepton spawn --scenario drives
    """
    if script is None:
        reject_arguments(arguments)
    if flower is None and script is None:
        if data:
            raise CommandError("--data applies only to --flower or --script; a scenario has its own data")
        reject_options("--script or --flower", file=file)
    if flower is None:
        reject_options("--flower", run_config=run_config, node_config=node_config)
    if flower or script:
        _check_own_loop(scenario, script, flower, model, epsilon)
    # Imported here because it loads torch, which would slow down every other command.
    from node.local.command import SpawnOptions, spawn
    from node.local.protections import Protections

    dir_source = None if context.parent is None else context.parent.get_parameter_source("dir")
    if dir is None and dir_source is not None and dir_source.name == "COMMANDLINE":
        # `lepton --dir X spawn`: the global --dir normally names a member's folder, but here the network's.
        dir = context.obj.dir
    protections = Protections(secure, None if rule is None else rule.value, epsilon)
    options = SpawnOptions(
        scenario,
        members,
        rounds,
        seed,
        keep,
        dir,
        json,
        protections,
        flower,
        data=tuple(data or ()),
        files=tuple(file or ()),
        run_config=tuple(run_config or ()),
        node_config=tuple(node_config or ()),
        script=script,
        arguments=tuple(arguments or ()),
        trees=model is not None,
    )
    raise typer.Exit(spawn(options))


def _check_own_loop(
    scenario: str, script: Path | None, flower: Path | None, model: ModelName | None, epsilon: float | None
) -> None:
    """Reject the options that cannot go with a script or a Flower app."""
    if flower is not None and scenario != "heart":
        raise CommandError("specify either --scenario or --flower")
    if script is not None and (flower is not None or scenario != "heart"):
        raise CommandError("specify only one of --script, --flower and --scenario")
    if epsilon is not None:
        kind = "a script" if script else "a Flower app"
        raise CommandError(f"{kind} has its own training loop, so it cannot be private; remove --epsilon")
    reject_options("a scenario", model=model)
