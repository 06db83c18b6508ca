"""`lepton spawn`: try Lepton with a whole network on this machine."""

from pathlib import Path

import typer

from node.base.findings.acceptance import accepting
from node.base.messages import Message
from node.cli.basics import Accept, CommandError
from node.cli.jobs.draft_options import (
    ExtraFiles,
    NodeConfig,
    RunConfig,
    ScriptArguments,
    reject_arguments,
    reject_options,
)
from node.cli.local.spawn_options import (
    Data,
    Dir,
    Epsilon,
    Flower,
    JsonFile,
    Keep,
    Members,
    Missing,
    Model,
    ModelName,
    ReadAs,
    Real,
    Rounds,
    Rule,
    Scenario,
    Script,
    Secure,
    Seed,
)
from node.cli.verbose import is_verbose


def add_to(lepton: typer.Typer) -> None:
    """Add the command to the top level."""
    lepton.command()(spawn)


def spawn(
    context: typer.Context,
    arguments: ScriptArguments = None,
    scenario: Scenario = "heart",
    model: Model = None,
    members: Members = None,
    rounds: Rounds = None,
    seed: Seed = 0,
    secure: Secure = None,
    rule: Rule = None,
    epsilon: Epsilon = None,
    missing: Missing = None,
    real: Real = None,
    read_as: ReadAs = None,
    keep: Keep = False,
    dir: Dir = None,
    json: JsonFile = None,
    script: Script = None,
    flower: Flower = None,
    data: Data = None,
    file: ExtraFiles = None,
    run_config: RunConfig = None,
    node_config: NodeConfig = None,
    accept: Accept = None,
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

    lepton spawn --verbose                      also protections, notes and paths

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
    from node.app.practice.command import SpawnOptions, spawn
    from node.app.practice.hints import Hints
    from node.app.practice.protections import Protections

    protections = Protections(secure, None if rule is None else rule.value, epsilon)
    options = SpawnOptions(
        scenario,
        members,
        rounds,
        seed,
        keep,
        dir or _global_dir(context),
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
        hints=Hints(missing or (), real or (), read_as or ()),
        verbose=is_verbose(),
    )
    with accepting(accept or ()):
        status = spawn(options)
    raise typer.Exit(status)


def _global_dir(context: typer.Context) -> Path | None:
    """In `lepton --dir X spawn`, the global --dir names the network's folder instead of a member's."""
    source = None if context.parent is None else context.parent.get_parameter_source("dir")
    return context.obj.dir if source is not None and source.name == "COMMANDLINE" else None


def _check_own_loop(
    scenario: str, script: Path | None, flower: Path | None, model: ModelName | None, epsilon: float | None
) -> None:
    """Reject the options that cannot go with a script or a Flower app."""
    if flower is not None and scenario != "heart":
        raise CommandError("specify either --scenario or --flower")
    if script is not None and (flower is not None or scenario != "heart"):
        raise CommandError("specify only one of --script, --flower and --scenario")
    if epsilon is not None and script is not None:
        raise CommandError(Message.of("to train a script privately, draft its job with {lepton job new} --epsilon"))
    if epsilon is not None:
        raise CommandError("a Flower app has its own training loop, so it cannot be private; remove --epsilon")
    reject_options("a scenario", model=model)
