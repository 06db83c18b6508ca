"""`lepton simulate`: run a job's sites on this machine, without daemons."""

import shlex
import sys
import warnings
from contextlib import AbstractContextManager, nullcontext, redirect_stdout
from pathlib import Path
from typing import Annotated

import typer
from typer import Argument, Option

from node.app.authoring.files.jobfile import JobFile
from node.app.authoring.files.overrides import parse_setting
from node.app.folder.settings_file import fallback_encoding
from node.base.errors import ExplainedError
from node.base.messages import is_warning
from node.base.read_hints import code_hints, with_fallback
from node.cli.basics import Accept, Json, console, error_code, print_json, print_notes, print_text, suggest
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real
from node.cli.jobs.steps import propose_step
from node.cli.local.spawn_options import SEED_MAX
from node.cli.verbose import is_verbose
from node.ledger.contracts.training import PARTICIPANTS_MAX, ROUNDS_MAX

JOB_SUFFIXES = (".toml", ".json")


def add_to(lepton: typer.Typer) -> None:
    """Add the command to the top level."""
    lepton.command()(simulate)


def simulate(
    context: typer.Context,
    job: Annotated[
        Path, Argument(help="A training script, a job file, the folder of a Flower app, or a model file to evaluate.")
    ],
    arguments: Annotated[
        list[str] | None, Argument(help="The script's own arguments, after `--`.", show_default=False)
    ] = None,
    data: Annotated[
        list[str] | None,
        Option(metavar="[NAME=]PATH", help="A site's file or folder; repeat it for each site. Or one table to divide."),
    ] = None,
    split_by: Annotated[str | None, Option(metavar="COLUMN", help="Make a site of each value in this column.")] = None,
    sites: Annotated[
        int | None, Option(min=1, max=PARTICIPANTS_MAX, help="Divide the table among this many sites at random.")
    ] = None,
    skew: Annotated[
        float | None,
        Option(help="With --sites: unequal labels, as a Dirichlet concentration. 0.1 is severe, and 10 is mild."),
    ] = None,
    label: Annotated[str | None, Option(metavar="COLUMN", help="The column for --skew, if the job names none.")] = None,
    rounds: Annotated[
        int | None, Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the job's.")
    ] = None,
    settings: Annotated[
        list[str] | None,
        Option(
            "--set",
            metavar="FIELD=VALUE",
            help="Replace a field of the job file, such as aggregation.server_optimizer=yogi. May be repeated.",
        ),
    ] = None,
    baselines: Annotated[
        bool, Option("--baselines", help="Also train local-only models and, for tables, a centralized one.")
    ] = False,
    out: Annotated[
        Path | None,
        Option(help="Write Lepton's model file (.safetensors), a state dict (.pt), .onnx or XGBoost's .json."),
    ] = None,
    outputs: Annotated[Path | None, Option(help="Keep the files that the sites write in this folder.")] = None,
    seed: Annotated[
        int, Option(min=0, max=SEED_MAX, help="Determines the division of the table, and the validation rows.")
    ] = 0,
    split_key: Annotated[
        list[Path] | None, Option(help="A member's held-out.key, to hold out its validation rows. One for each site.")
    ] = None,
    file: Annotated[
        list[Path] | None, Option(help="Another file or folder that a script or Flower app needs. May be repeated.")
    ] = None,
    run_config: Annotated[list[str] | None, Option(help="Override a Flower app's run config: 'lr=0.1'.")] = None,
    node_config: Annotated[list[str] | None, Option(help="Add to the node config of a Flower app.")] = None,
    missing: Missing = None,
    real: Real = None,
    read_as: ReadAs = None,
    device: Annotated[str, Option(help="auto, cpu, cuda or mps, as in a member's settings.")] = "auto",
    environment: EnvironmentOption = "",
    accept: Accept = None,
    quiet: Annotated[bool, Option("--quiet", help="Print only the result and warnings.")] = False,
    json: Json = False,
) -> None:
    """Debug and tune a job on this machine, without daemons.

    Runs the sites one at a time, with the daemon's own training and aggregation code, and without a sandbox. Prints
    appear with their site's name, and breakpoint() works. A built-in model's rounds appear only with --verbose.

    lepton simulate job.toml --data rows.csv --split-by hospital --baselines

    lepton simulate job.toml --data rows.csv --sites 10 --skew 0.5 --set aggregation.server_optimizer=yogi

    Example: lepton simulate train.py --data site-a --data site-b --out model.pt -- --lr 0.01
    """
    from node.api.simulation import client
    from node.api.simulation.request import SimulationError

    # A program's output and rounds are what its author debugs with.
    is_brief = not (quiet or json or is_verbose()) and _is_built_in(job)
    waiting: AbstractContextManager[object] = nullcontext()
    if is_brief and console.is_terminal:
        waiting = console.status("Simulating. To see every round, add --verbose.")
    hints = (*(read_as or ()), *code_hints(missing or (), real or ()))
    failure = None
    try:
        with waiting, redirect_stdout(sys.stderr if json else sys.stdout), warnings.catch_warnings(action="ignore"):
            result = client.simulate(
                job,
                data or (),
                arguments=arguments or (),
                rounds=rounds,
                settings=dict(map(parse_setting, settings or ())),
                split_by=split_by,
                sites=sites,
                skew=skew,
                label=label,
                seed=seed,
                split_keys=split_key or (),
                read_as=with_fallback(hints, fallback_encoding(context.obj.dir)),
                files=file or (),
                run_config=run_config or (),
                node_config=node_config or (),
                baselines=baselines,
                out=out,
                outputs=outputs,
                device=device,
                environment=environment and _folder_of(context.obj.dir, environment),
                accept=accept or (),
                quiet=quiet or is_brief,
                verbose=is_verbose(),
            )
    except SimulationError as error:
        for hidden_output in getattr(error, "__notes__", ()):
            print(hidden_output, file=sys.stderr)
        if error.result is None:
            raise
        result, failure = error.result, error
    if json:
        print_json(result.to_json() | ({} if failure is None else {"error": str(failure), "code": error_code(failure)}))
    else:
        lines = result.verdict()
        if failure is None:
            lines += _next_step(job, is_changed=bool(settings) or rounds is not None)
        print_text("\n".join([*lines, str(result)]) + ("" if out is None else f"\nWrote {out}"))
    if is_brief:
        print_text(result.stopped_because)
        print_notes([note for note in result.notes if not is_warning(note)])
    if quiet or is_brief:
        # Otherwise, the simulation has printed them as they arose.
        with redirect_stdout(sys.stderr):
            for warning in result.warnings:
                print_text(f"warning: {warning}")
    if failure is not None:
        raise failure


def _is_built_in(job: Path) -> bool:
    """Whether this is a job file whose model runs no program. The simulation explains what is wrong with a file."""
    if job.suffix not in JOB_SUFFIXES:
        return False
    try:
        return not JobFile.read(job).family.runs_program
    except ExplainedError, OSError:
        return False


def _next_step(job: Path, *, is_changed: bool) -> list[str]:
    if job.suffix == ".py":
        return [f"To draft a job, run: {suggest('job new')} --script {shlex.quote(str(job))} --data PATH"]
    if job.is_dir():
        return [f"To draft a job, run: {suggest('job new')} --flower {shlex.quote(str(job))}"]
    if job.suffix not in JOB_SUFFIXES:
        return []
    reminder = [f"To keep the settings that you gave as options, write them into {job}."] if is_changed else []
    return [*reminder, propose_step(job)]


def _folder_of(root: Path, environment: str) -> Path | str:
    # Imported lazily: loads the ledger.
    from node.app.consent.lifecycle.environments import command_environment

    chosen = command_environment(root, environment)
    return "" if chosen is None else chosen.path
