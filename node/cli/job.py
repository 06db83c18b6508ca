"""`lepton job new | check | propose | approve | refuse | withdraw | stop | leave | list | show | watch | compare`."""

import sys
from pathlib import Path
from typing import Annotated

import typer
from rich.live import Live
from rich.markup import escape
from rich.table import Table

from node.api import Member, Outcome
from node.api.shapes import Job, Status
from node.app.formats.jobfile import DEADLINE_MS
from node.cli import jobfile
from node.cli.common import (
    CommandError,
    Json,
    ask,
    console,
    legible,
    print_json,
    print_table,
    progress_lines,
    publish,
    say_more,
)
from node.cli.jobstatus import Notices, unused_rows
from node.cli.jobterms import print_job
from node.cli.metrics import compared, print_figures, round_line
from node.ledger.contracts.training import DEADLINE_MS_MAX, DEADLINE_MS_MIN, PARTICIPANTS_MAX, ROUNDS_MAX

commands = typer.Typer(no_args_is_help=True, help="Train a model together, each on its own rows.")
jobfile.add_to(commands)

JobId = Annotated[str, typer.Argument(help="The job's id: all its 64 hexadecimal digits, or the first few.")]


@commands.command()
def propose(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The job, in TOML (.toml) or JSON. What an option says wins over it.")],
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Training rounds, instead of the file's.")
    ] = None,
    participant: Annotated[
        list[str] | None,
        typer.Option(help="Who trains; may be repeated. Default: the file's `participants`, or all members."),
    ] = None,
    minimum: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=PARTICIPANTS_MAX,
            help="Fewest contributors of a training round. Default: the file's `minimum`, or half.",
        ),
    ] = None,
    deadline_ms: Annotated[
        int | None,
        typer.Option(
            min=DEADLINE_MS_MIN,
            max=DEADLINE_MS_MAX,
            help="A member without any sign of progress for this long may be called late. Default: the file's "
            f"`deadline_ms`, or {DEADLINE_MS}.",
        ),
    ] = None,
    patience: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=ROUNDS_MAX,
            help="End after so many training rounds without a better model. Default: the file's `patience`, or never.",
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Propose a training job to the network. All members see for ever what the file says, but not its comments.

    `lepton job new` drafts a file from rows. A whole one in JSON:
    {"name": "Heart disease", "purpose": "heart research", "rounds": 10, "recipe": {"label": "ill",
    "columns": [{"kind": "numeric", "name": "age"}, {"kind": "categorical", "name": "sex", "categories": ["f", "m"]},
    {"kind": "boolean", "name": "smokes"}], "model": {"kind": "logistic"}, "training": {"epochs": 1, "batch_rows": 16,
    "optimiser": "sgd", "learning_rate": 0.1}, "seed": 0}}

    It may also say who takes part, as the options do: "participants": ["cleveland", "budapest"], "minimum": 2,
    "deadline_ms": 5000. What else a recipe may say: docs/settings.md in Lepton's sources.

    Example: lepton --dir cleveland job propose job.toml --rounds 10
    """
    outcome = publish(
        context.obj,
        lambda member: member.jobs.propose(
            file,
            rounds=rounds,
            participants=participant or (),
            minimum=minimum,
            deadline_ms=deadline_ms,
            patience=patience,
        ),
        json=json,
    )
    _say_proposed(outcome, quiet=json)


@commands.command(name="continue")
def go_on(
    context: typer.Context,
    job: JobId,
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Further training rounds. Default: as many as it had.")
    ] = None,
    json: Json = False,
) -> None:
    """Propose a new job that trains on from the model of one that has ended, with the same terms.

    The learning-rate schedule continues from the round of that model.

    Example: lepton --dir cleveland job continue 3f9a --rounds 10
    """
    _say_proposed(
        publish(context.obj, lambda member: member.jobs.continue_from(job, rounds=rounds), json=json), quiet=json
    )


@commands.command()
def approve(
    context: typer.Context,
    job: JobId,
    data: Annotated[
        str,
        typer.Option(help="The data to train on; a table that lies elsewhere is encrypted into the member's vault."),
    ] = "",
    dataset: Annotated[
        str, typer.Option(help="Or a data set of the vault: a name of yours, or owner/name that was fetched.")
    ] = "",
    basis: Annotated[
        str | None, typer.Option(help="The granted request that lets you use it. Default: one that stands.")
    ] = None,
    accept_range: Annotated[
        list[str] | None,
        typer.Option(help="A column that is right although most of it lies outside the job's range. May be repeated."),
    ] = None,
    json: Json = False,
) -> None:
    """Take part in a job with a data file, or with a data set of the vault. The rows stay with this member.

    All members will see that you take part and your count of training rows, for ever; of a file a salted fingerprint,
    of a data set its name and version, and the grant that you use it on. That must name the job's purpose, in the same
    words. When it ends, you are left out.

    Example: lepton --dir cleveland job approve 3f9a --data data/train.csv

    Example: lepton --dir budapest job approve 3f9a --dataset cleveland/patients
    """
    if bool(data) == bool(dataset):
        raise CommandError("say what to train on: --data FILE, or --dataset NAME")
    if basis is not None and not dataset:
        raise CommandError("--basis belongs to --dataset: a file needs none")
    publish(
        context.obj,
        lambda member: member.jobs.approve(
            job, data, data_set=dataset, basis=basis or "", accept_range=accept_range or ()
        ),
        json=json,
    )


@commands.command()
def refuse(
    context: typer.Context,
    job: JobId,
    why: Annotated[str, typer.Option(help="For the others to read.")],
    json: Json = False,
) -> None:
    """Refuse a job; it ends.

    Example: lepton --dir cleveland job refuse 3f9a --why "the label is not defined for our patients"
    """
    publish(context.obj, lambda member: member.jobs.refuse(job, why), json=json)


@commands.command()
def withdraw(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Take back a job that you proposed and that not all have approved.

    Example: lepton --dir cleveland job withdraw 3f9a
    """
    publish(context.obj, lambda member: member.jobs.withdraw(job), json=json)


@commands.command()
def stop(context: typer.Context, job: JobId, json: Json = False) -> None:
    """End a job that you proposed and that has begun. Its result is the best model so far.

    Example: lepton --dir cleveland job stop 3f9a
    """
    publish(context.obj, lambda member: member.jobs.stop(job), json=json)


@commands.command()
def leave(
    context: typer.Context,
    job: JobId,
    why: Annotated[str, typer.Option(help="For the others to read.")] = "",
    json: Json = False,
) -> None:
    """Take no part any more in a job that has begun: your rows are used no longer.

    The others go on if enough of them are left. What your rows gave to the model so far stays in it.

    Example: lepton --dir cleveland job leave 3f9a --why "the study is over"
    """
    publish(context.obj, lambda member: member.jobs.leave(job, why), json=json)


@commands.command(name="list")
def list_jobs(context: typer.Context, json: Json = False) -> None:
    """The network's jobs, the newest first.

    Example: lepton --dir cleveland job list
    """
    found = ask(context.obj, lambda member: member.jobs.list())
    if json:
        print_json(found)
        return
    rows = [(j["id"][:16], j["name"], j["state"], f"{j['training_round']}/{j['rounds']}", j["reason"]) for j in found]
    print_table("jobs", ["id", "name", "state", "training round", "reason"], rows)
    say_more(found, "lepton job show ID")


@commands.command()
def show(context: typer.Context, job: JobId, json: Json = False) -> None:
    """One job: terms, recipe, approvals, weights, training round, model, and how good it is on held-out rows.

    Example: lepton --dir cleveland job show 3f9a --json
    """
    found = ask(context.obj, lambda member: member.jobs.get(job))
    if json:
        print_json(found)
        return
    print_job(found)
    print_figures(found)


@commands.command()
def compare(context: typer.Context, first: JobId, second: JobId, json: Json = False) -> None:
    """Two jobs side by side: how far they came, and how good their models are on held-out rows.

    Example: lepton --dir cleveland job compare 3f9a 77c2
    """

    async def both(member: Member) -> list[Job]:
        return [await member.jobs.get(job) for job in (first, second)]

    found = ask(context.obj, both)
    if json:
        print_json(found)
        return
    print_table("", ["", *(job["name"] for job in found)], compared(found))


@commands.command()
def watch(context: typer.Context, job: JobId) -> None:
    """Watch a job until it ends; exit code 0 only if it is done.

    Example: lepton --dir cleveland job watch 3f9a
    """
    ended, status = ask(context.obj, lambda member: _watched(member, job))
    if not console.is_terminal:
        # `Live` ends its last table in a pipe without a line end.
        console.print()
    if len(ended["unused_rounds"]) > 1:
        typer.echo(f"note: {unused_rows(ended)}", err=True)
    if ended["state"] != "done":
        own = f". Here: {status['trouble']}" if status["trouble"] and status["worked_on"] == ended["id"] else ""
        raise CommandError(f"the job ended as {ended['state']}: {ended['reason']}{own}")
    place = "" if ended["model_path"] is None else f" in {ended['model_path']}"
    console.print(f"done: model {ended['model']}{place}", soft_wrap=True, markup=False)


async def _watched(member: Member, job: str) -> tuple[Job, Status]:
    """Show a job until it has ended. Returns it with the member's last status."""
    told = ""
    notices = Notices()
    judged = -1
    with Live(console=console, refresh_per_second=4) as live:
        async for found, status in member.jobs.watch(job):
            live.update(_progress(found, status))
            # At once: who learns before the first training round that a column is wrong can leave the job.
            for message in notices.new(found, status):
                # Not by `typer.echo`, which passes `Live` by: its next table would cover the line.
                print(legible(message, lines=False), file=sys.stderr)
            for entry in found["figures"]:
                if entry["is_complete"] and entry["training_round"] > judged:
                    judged = entry["training_round"]
                    console.print(round_line(found, entry), markup=False, highlight=False)
            now = f"{_standing(found)}; training round {found['training_round']} of {found['rounds']}"
            if not console.is_terminal and now != told:
                # In a pipe `Live` shows its last table alone.
                typer.echo(now, err=True)
                told = now
    return found, status


def _say_proposed(outcome: Outcome, *, quiet: bool) -> None:
    if not quiet:
        job = outcome.transaction.hex()
        console.print(
            f"job {job}\nEach participant looks at it and approves: lepton job approve {job[:16]} --data FILE"
        )


def _progress(job: Job, status: Status) -> Table:
    worked_on = status["worked_on"] == job["id"]
    table = Table(
        title=escape(legible(f"{job['name']}: {_standing(job)}")),
        caption=escape("\n".join(progress_lines(status))) if worked_on else None,
        caption_justify="left",
    )
    for column in ("height", "training round", "phase", "loss", "cohort", "waits for"):
        table.add_column(column)
    loss = status["loss"] if worked_on else None
    table.add_row(
        str(status["height"]),
        f"{job['training_round']} of {job['rounds']}",
        job["phase"] or "",
        "" if loss is None else f"{loss:.4f}",
        " ".join(job["cohort"]),
        " ".join(job["awaited"]),
    )
    return table


def _standing(job: Job) -> str:
    """The job's state, and whom it waits for."""
    if job["state"] != "proposed":
        return str(job["state"])
    missing = (org for org in job["participants"] if org not in job["approved"])
    return f"proposed, not approved yet by {', '.join(missing)}"
