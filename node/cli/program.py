"""`lepton program new | check | show | allow | forbid | list`: PyTorch models of one's own and of others."""

import difflib
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.programs import ROUNDS, functions_in
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.builtin import TASK_PROGRAMS
from node.cli.common import CommandError, Json, ask, console, legible, print_json, print_table, write_out
from node.cli.jobfile import print_trial, trial_as_json, trial_progress
from node.cli.table import say_notes
from node.learning.program.catalog import is_shipped, shipped
from node.learning.spec.recipe import Program
from node.programs.sandbox import describe_sandbox

commands = typer.Typer(no_args_is_help=True, help="Train a PyTorch model of your own.")

Which = Annotated[
    str, typer.Argument(help="The job or task that brings the program, a .py file, or a built-in task program.")
]


@commands.command()
def new(
    file: Annotated[Path, typer.Argument(help="The Python file to write.")] = Path("program.py"),
    example: Annotated[str, typer.Option(help="The example to start from.")] = "perceptron",
) -> None:
    """Write a program to start from: one Python file, whose build_model returns a torch.nn.Module.

    Example: lepton program new mine.py
    """
    if example not in shipped():
        raise CommandError(f"there is no example {example!r}: take one of {', '.join(shipped())}")
    if file.exists():
        raise CommandError(f"{file} exists already and is not overwritten: name another file")
    write_out(file, shipped()[example])
    console.print(f"Edit {file}, then try it: lepton program check {file} --data FILE --label COLUMN", soft_wrap=True)


@commands.command()
def check(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The program.")],
    data: Annotated[Path, typer.Option(help="The data to try it on.")],
    label: Annotated[str, typer.Option(help="The column that is to be predicted, where Lepton reads the rows.")] = "",
    classes: Annotated[
        str, typer.Option(help="Where the program reads the data itself: the classes, as cat,dog. Default: 0 and 1.")
    ] = "",
    rounds: Annotated[int, typer.Option(min=1, max=1000, help="Training rounds.")] = ROUNDS,
    json: Json = False,
) -> None:
    """Train a program here, on your data alone, with the same walls around it as at the others.

    Example: lepton program check mine.py --data rows.csv --label disease
    """
    names = classes.split(",") if classes else []
    with trial_progress(quiet=json) as show:
        content, trial = ask(
            context.obj,
            lambda member: member.programs.try_out(
                file, data, label=label, classes=names, rounds=rounds, progress=show
            ),
        )
    say_notes(trial.notes)
    if json:
        print_json(trial_as_json(content, rounds, trial))
        return
    print_trial(file, data, rounds, trial)
    console.print(
        f'To train it with others, write in a job file: [recipe.model] kind = "program", file = "{file.name}"',
        markup=False,
        soft_wrap=True,
    )


@commands.command()
def show(context: typer.Context, which: Which, json: Json = False) -> None:
    """Read a program before you allow it: its source, and how it differs from the last one that you allowed.

    Example: lepton --dir cleveland program show 3f9a
    """
    program = ask(context.obj, lambda member: member.programs.get(which))
    programs = Member(context.obj.dir).programs
    known = programs.is_allowed(program)
    before = next((path for path in programs.allowed() if path.stem != program.digest), None)
    if json:
        print_json({"digest": program.digest, "allowed": known, "files": program.files, "source": program.source})
        return
    functions = functions_in(Path("program.py"), program.source)
    typer.echo(legible(program.source, lines=True))
    if before is not None and not known:
        typer.echo(f"# Changes since {before.name}, which you allowed before:")
        lines = difflib.unified_diff(before.read_text().splitlines(), program.source.splitlines(), lineterm="", n=1)
        typer.echo(legible("\n".join(lines), lines=True))
    reads = "the whole data file that you approve the job with" if "load_data" in functions else "the job's columns"
    leaves = "an update of the model in each round. A program can hide rows in it: read the source"
    if "run" in functions:
        reads = "the whole data set that a task works on, if it is yours"
        leaves = "what it returns, and the files that it writes. These can hold rows: read the source"
    print_table(
        "the program",
        ["", ""],
        [
            ("SHA-256", program.digest),
            ("allowed", "yes" if known else "no"),
            ("reads", ", ".join([reads, *program.files])),
            ("replaces", ", ".join(sorted({"load_data", "loss", "predict", "train"} & functions)) or "the model alone"),
            ("what may leave", leaves),
            ("walls", _walls(context, program)),
        ],
    )


@commands.command()
def allow(context: typer.Context, which: Which) -> None:
    """Let this member run a program, in any job or task that brings it.

    Example: lepton --dir cleveland program allow 3f9a
    """
    program = ask(context.obj, lambda member: member.programs.allow(which))
    console.print(f"allowed: {program.digest}")


@commands.command()
def forbid(
    context: typer.Context, digest: Annotated[str, typer.Argument(help="The program's SHA-256, or its first digits.")]
) -> None:
    """Take an allowance back. A job that has begun goes on: leave it with `lepton job leave`.

    Example: lepton --dir cleveland program forbid 77ab
    """
    console.print(f"no longer allowed: {Member(context.obj.dir).programs.forbid(digest)}")


@commands.command(name="list")
def list_programs(context: typer.Context, json: Json = False) -> None:
    """The programs that this member runs. Built-in training programs are allowed from the start.

    Example: lepton --dir cleveland program list
    """
    allowed = Member(context.obj.dir).programs.allowed()
    if json:
        print_json({"shipped": list(shipped()), "allowed": [path.stem for path in allowed]})
        return
    rows = [(name, "comes with Lepton") for name in shipped()]
    for path in allowed:
        builtin = TASK_PROGRAMS.name_of(path.stem)
        rows.append((path.stem, "allowed by you" if builtin is None else f"allowed by you: built-in {builtin}"))
    print_table("programs", ["program", ""], rows)


def _walls(context: typer.Context, program: Program) -> str:
    """What keeps the program from the rest of this machine."""
    if is_shipped(program) or TASK_PROGRAMS.name_of(program.digest):
        return "none: it comes with Lepton"
    folder = Folder(context.obj.dir)
    return describe_sandbox(unconfined=folder.settings.exists() and read_settings(folder.root).learning.unconfined)
