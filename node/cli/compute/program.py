"""`lepton program`: write, test, review and allow custom training and task programs."""

import difflib
import re
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member
from node.api.programs import ROUNDS, functions_in
from node.api.shapes import JobChanges
from node.api.training.files import describe_downloads
from node.app.consent.lifecycle.environments import unmet_requirements
from node.app.folder.settings import Folder, read_settings
from node.app.tasks.builtin import TASK_PROGRAMS
from node.base.errors import ExplainedError
from node.base.sandbox.bundle import files_in, is_bundle
from node.base.sandbox.pins import pins_of
from node.base.sandbox.requirements import requirements_of
from node.base.sandbox.sandbox import describe_sandbox
from node.cli.basics import (
    CommandError,
    Json,
    MemberFolder,
    console,
    print_json,
    print_note,
    print_notes,
    print_table,
    sanitize,
    suggest,
    write_out,
)
from node.cli.common import call_member
from node.cli.jobs.changes import print_code_changes, visible_changes
from node.cli.jobs.protections import suggest_job_data
from node.learning.program.catalog import builtin_programs, is_builtin
from node.learning.spec.models import Program

commands = typer.Typer(no_args_is_help=True, help="Write, review and allow custom PyTorch and task programs.")

OVERRIDES = frozenset(("load_data", "collate", "group_ids", "loss", "predict", "evaluate", "train"))

ProgramSource = Annotated[
    str,
    typer.Argument(help="A job or task id, a .py file or a folder, a model file, or a built-in task program's name."),
]


@commands.command()
def new(
    file: Annotated[Path, typer.Argument(help="The Python file to write.")] = Path("program.py"),
    example: Annotated[str, typer.Option(help="The built-in program to copy.")] = "perceptron",
) -> None:
    """Create a training program from an example.

    A program is a Python file, or a folder with program.py, whose `build_model` function returns a `torch.nn.Module`.

    Example: lepton program new mine.py
    """
    if example not in builtin_programs():
        raise CommandError(f"unknown example {example!r}; choose one of: {', '.join(builtin_programs())}")
    if file.exists():
        raise CommandError(f"{file} already exists; choose another file name")
    write_out(file, builtin_programs()[example])
    console.print(
        f"Wrote {file}. Edit it, then test it with: {suggest('program check')} {file} --data FILE --label COLUMN",
        soft_wrap=True,
    )


@commands.command()
def check(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The Python file, or a folder with program.py.")],
    data: Annotated[Path, typer.Option(help="The file or folder to train on.")],
    label: Annotated[str, typer.Option(help="The column to predict, if the program has no `load_data`.")] = "",
    classes: Annotated[
        str, typer.Option(help="Class names such as cat,dog, if the program has `load_data`. Default: 0 and 1.")
    ] = "",
    rounds: Annotated[int, typer.Option(min=1, max=1000, help="Number of training rounds.")] = ROUNDS,
    json: Json = False,
) -> None:
    """Test a program by training on your data only.

    The program runs in the same sandbox that other members use. Its output and tracebacks go to standard error. To
    test a program that needs a job's `config` or `files`, use `lepton job check`.

    Example: lepton program check mine.py --data rows.csv --label disease
    """
    # Imported lazily: the other commands need no dry run.
    from node.cli.jobs.check import print_trial, trial_as_json, trial_progress

    names = classes.split(",") if classes else []
    with trial_progress(quiet=json) as show:
        content, trial = call_member(
            context.obj,
            lambda member: member.programs.try_out(
                file, data, label=label, classes=names, rounds=rounds, progress=show
            ),
        )
    print_notes(trial.notes)
    if json:
        print_json(trial_as_json(content, rounds, trial))
        return
    print_trial(file, data, rounds, trial)
    console.print(
        f'To use it in a job, add this to the job file:\n[recipe.model]\nkind = "program"\nfile = "{file.name}"',
        markup=False,
        soft_wrap=True,
    )


@commands.command()
def show(context: typer.Context, which: ProgramSource, json: Json = False) -> None:
    """Show a program's source and what it can access.

    If you have not allowed it yet, also shows a diff: for a continued job, against the code that you approved, and
    otherwise against the last program that you allowed.

    Example: lepton program show 3f9a
    """

    async def get(member: Member) -> tuple[Program, bool, list[Path]]:
        program = await member.programs.get(which)
        return program, member.programs.is_allowed(program), [] if context.obj.remote else member.programs.allowed()

    program, is_allowed, allowed = call_member(context.obj, get)
    previous = next((path for path in allowed if path.stem != program.digest), None)
    if json:
        print_json(
            {
                "digest": program.digest,
                "allowed": is_allowed,
                "files": program.files,
                "shared": program.shared,
                "source": program.source,
                "modules": files_in(program.source),
            }
        )
        return
    functions = functions_in(Path("program.py"), program.source)
    typer.echo(sanitize(program.source, keep_newlines=True))
    changes = None if is_allowed else _changes_of_job(context.obj, which)
    if changes is not None and changes["code"]:
        typer.echo(f"# Changes since job {changes['since']!s:.16}, which you approved:")
        print_code_changes(changes)
    elif previous is not None and not is_allowed:
        typer.echo(f"# Changes since {previous.name}, the last program that you allowed:")
        lines = difflib.unified_diff(previous.read_text().splitlines(), program.source.splitlines(), lineterm="", n=1)
        typer.echo(sanitize("\n".join(lines), keep_newlines=True))
    # The sandbox contains the data, whichever functions the program defines, in a job and in a task.
    reads = "all rows and columns of the data that you approve a job with or grant to a task"
    if is_builtin(program) and "load_data" not in functions:
        reads = "the job's columns"
    shares = "one model update per round. A malicious program can hide data in it, so review the source"
    overrides = ", ".join(sorted(OVERRIDES & functions))
    kind = f"training program; overrides {overrides}" if overrides else "training program; defines only the model"
    if "run" in functions:
        kind = "task program"
        shares = "its return values and output files. They can contain your data, so review the source"
    print_table(
        "program",
        ["", ""],
        [
            ("SHA-256", program.digest),
            ("kind", kind),
            ("allowed", "yes" if is_allowed else "no"),
            *_contents(context, program),
            ("reads", ", ".join([reads, *program.files])),
            ("shares", shares),
            ("sandbox", _sandbox(context, program)),
        ],
    )


@commands.command()
def allow(context: typer.Context, which: ProgramSource) -> None:
    """Allow a program to run on this member, in any job or task.

    Example: lepton program allow 3f9a
    """
    program = call_member(context.obj, lambda member: member.programs.allow(which))
    console.print(f"Allowed program {program.digest}")
    if problem := _unmet_requirements(context, program):
        print_notes([problem])
    # A note, because scripts read the digest from standard output.
    print_note(_after_allowing(context.obj, which))


@commands.command()
def forbid(
    context: typer.Context, digest: Annotated[str, typer.Argument(help="The program's SHA-256, or a prefix of it.")]
) -> None:
    """Remove a program from the allowed list.

    This member stops running it in all jobs and tasks, until you allow it again. A job that needs this member fails.
    The tasks that your remote users have started with it are stopped at all members.

    Example: lepton program forbid 77ab
    """
    console.print(f"Program {Member(context.obj.dir).programs.forbid(digest)} is no longer allowed.")


@commands.command(name="list")
def list_programs(context: typer.Context, json: Json = False) -> None:
    """List the programs that this member may run.

    Built-in training programs are always allowed.

    Example: lepton program list
    """
    allowed = Member(context.obj.dir).programs.allowed()
    if json:
        print_json({"shipped": list(builtin_programs()), "allowed": [path.stem for path in allowed]})
        return
    rows = [(name, "built-in") for name in builtin_programs()]
    for path in allowed:
        builtin = TASK_PROGRAMS.name_of(path.stem)
        rows.append((path.stem, "allowed by you" if builtin is None else f"allowed by you: built-in {builtin}"))
    print_table("programs", ["program", "status"], rows)


def _after_allowing(folder: MemberFolder, which: str) -> str:
    """The next step, if `which` is a job that waits for approvals."""
    if re.fullmatch("[0-9a-f]+", which):
        # The program is already allowed, and the id may be a task's.
        with suppress(ExplainedError):
            job = call_member(folder, lambda member: member.jobs.get(which))
            if job["state"] == "proposed":
                return f"To approve the job, run: {suggest('job approve')} {which} {suggest_job_data(job)}"
    return "Any job or task may now run it on this member."


def _contents(context: typer.Context, program: Program) -> list[tuple[str, str]]:
    """Table rows for the program's files, requirements and downloads, where it has any."""
    unmet = _unmet_requirements(context, program)
    requirements = unmet or ", ".join(map(str, requirements_of(program.source)))
    rows = [
        ("files", ", ".join(files_in(program.source)) if is_bundle(program.source) else ""),
        ("requires", requirements),
        ("pins", ", ".join(map(str, pins_of(program.source)))),
        ("downloads", describe_downloads(program)),
    ]
    return [(name, value) for name, value in rows if value]


def _unmet_requirements(context: typer.Context, program: Program) -> str:
    return "" if context.obj.remote else unmet_requirements(Folder(context.obj.dir), program.source)


def _sandbox(context: typer.Context, program: Program) -> str:
    """Describe the sandbox that the program would run in."""
    if is_builtin(program) or TASK_PROGRAMS.name_of(program.digest):
        return "none (built-in program)"
    if context.obj.remote:
        return "as configured on the server; an admin sees it there with this command"
    folder = Folder(context.obj.dir)
    return describe_sandbox(unconfined=folder.settings.exists() and read_settings(folder.root).learning.unconfined)


def _changes_of_job(folder: MemberFolder, which: str) -> JobChanges | None:
    """None if `which` is a file, a folder or a task."""
    if not re.fullmatch("[0-9a-f]+", which):
        return None
    with suppress(ExplainedError):
        return visible_changes(folder, which)
    return None
