"""`lepton job`: propose, approve and monitor federated training jobs."""

import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer
from rich.live import Live
from rich.table import Table

from node.api import Member, Outcome
from node.api.shapes import Job, Status
from node.app.formats.jobfile import DEADLINE_MS
from node.app.jobs.progress import reason_of, round_count
from node.cli import jobdraft, jobfile, joblogs, joboutputs
from node.cli.boosting import RoundLines, activity, outcome_lines, print_losses, progress_cells
from node.cli.common import (
    CommandError,
    Json,
    MemberFolder,
    call_member,
    console,
    print_json,
    print_table,
    print_truncation_hint,
    progress_lines,
    publish,
    sanitize,
)
from node.cli.draft_options import Missing, ReadAs, Real
from node.cli.jobprotections import print_protections, review_approval
from node.cli.jobstatus import Notices, job_state, local_error, start_advice, unused_rows
from node.cli.jobterms import print_job
from node.cli.metrics import comparison_rows, print_metrics, round_line
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    PARTICIPANTS_MAX,
    ROUNDS_MAX,
    START_WITH_MIN,
)
from node.operator import OperatorError

commands = typer.Typer(no_args_is_help=True, help="Propose, approve and monitor federated training jobs.")
commands.command()(jobdraft.new)
commands.command()(jobfile.check)
commands.command()(joblogs.logs)
commands.command()(joboutputs.outputs)

JobId = Annotated[str, typer.Argument(help="The job id, or a prefix of it.")]


@commands.command()
def propose(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The job file (TOML or JSON). Options override its values.")],
    rounds: Annotated[
        int | None, typer.Option(min=1, max=ROUNDS_MAX, help="Number of training rounds. Default: the file's `rounds`.")
    ] = None,
    participant: Annotated[
        list[str] | None,
        typer.Option(help="A member that trains. May be repeated. Default: the file's `participants`, or all members."),
    ] = None,
    minimum: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=PARTICIPANTS_MAX,
            help="Minimum number of contributors per round. Default: the file's `minimum`, or half of the "
            "participants (more than two thirds in secure and robust jobs).",
        ),
    ] = None,
    deadline_ms: Annotated[
        int | None,
        typer.Option(
            min=DEADLINE_MS_MIN,
            max=DEADLINE_MS_MAX,
            help="How long a participant may show no progress before a round can go on without it. Default: the "
            f"file's `deadline_ms`, or {DEADLINE_MS}.",
        ),
    ] = None,
    patience: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=ROUNDS_MAX,
            help="Stop early after this many rounds without improvement. Default: the file's `patience`, or no early"
            " stopping.",
        ),
    ] = None,
    start_with: Annotated[
        int | None,
        typer.Option(
            min=START_WITH_MIN,
            max=PARTICIPANTS_MAX,
            help="Allow `lepton job start` once this many participants have approved. Default: the file's "
            "`start_with`, or all must approve.",
        ),
    ] = None,
    json: Json = False,
) -> None:
    """Propose a training job.

    Training starts once all participants have approved the job. The job file, without its comments, is recorded
    permanently on the ledger, where all members can read it.

    To draft a job file, run `lepton job new`. The format is described in docs/reference/job-file.md.

    Example: lepton job propose job.toml --rounds 10
    """
    publish(
        context.obj,
        lambda member: member.jobs.propose(
            file,
            rounds=rounds,
            participants=participant or (),
            minimum=minimum,
            deadline_ms=deadline_ms,
            patience=patience,
            start_with=start_with,
        ),
        json=json,
        done=lambda outcome: "" if json else _proposal_summary(context.obj, outcome),
    )


@commands.command(name="continue")
def continue_job(
    context: typer.Context,
    job: JobId,
    rounds: Annotated[
        int | None,
        typer.Option(min=1, max=ROUNDS_MAX, help="Number of additional rounds. Default: as many as the old job had."),
    ] = None,
    participant: Annotated[
        list[str] | None, typer.Option(help="A member to add, which receives the old job's model. May be repeated.")
    ] = None,
    without: Annotated[list[str] | None, typer.Option(help="A participant to leave out. May be repeated.")] = None,
    json: Json = False,
) -> None:
    """Propose a job that resumes training from a finished job.

    The new job has the same terms and protections, and starts from the final model of the old one. The learning-rate
    schedule continues from the round of that model. A private job pays its privacy cost again. Trees are kept, and
    each further round adds to them.

    Example: lepton job continue 3f9a --rounds 10
    """
    publish(
        context.obj,
        lambda member: member.jobs.continue_from(
            job, rounds=rounds, participants=participant or (), without=without or ()
        ),
        json=json,
        done=lambda outcome: "" if json else _proposal_summary(context.obj, outcome),
    )


@commands.command()
def approve(
    context: typer.Context,
    job: JobId,
    data: Annotated[
        str,
        typer.Option(
            help="The file or folder to train on. "
            "A file from elsewhere is first encrypted into the vault, or copied unencrypted to data/ if the vault "
            "cannot hold it, as on macOS."
        ),
    ] = "",
    dataset: Annotated[
        str,
        typer.Option(
            help="A data set in the vault to train on instead: NAME for your own, OWNER/NAME for a fetched one."
        ),
    ] = "",
    basis: Annotated[
        str | None, typer.Option(help="The id of the granted request that permits this use. Default: any valid grant.")
    ] = None,
    accept_range: Annotated[
        list[str] | None,
        typer.Option(
            help="Accept this column even though most of its values are outside the job's range, or none is among its "
            "categories. May be repeated."
        ),
    ] = None,
    missing: Missing = None,
    real: Real = None,
    read_as: ReadAs = None,
    unit: Annotated[
        str,
        typer.Option(
            help="Confirm that the job's privacy unit, such as patient_id, identifies a person in your data. Required "
            "for another member's job, unless you confirm at the prompt, or a privacy budget or [egress] names it."
        ),
    ] = "",
    yes: Annotated[bool, typer.Option("--yes", help="Approve without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Approve a job and choose the data to train on.

    Shows the job's protections and what the others will learn. On a terminal, it then asks for confirmation.

    Your rows stay on this machine. The ledger permanently records your approval and your number of training rows. A
    private job counts all rows or, with a privacy unit, all persons. For a file the ledger also records a salted hash;
    for a data set, its name, its version and the grant that you use.

    The grant's purpose must match the job's purpose exactly. If the grant ends, you are removed from the job.

    If a column has a value that looks like a code for "missing", such as a weight of 999, the approval stops, even with
    --yes. Declare the code with --missing, or confirm the value with --real. Other members see neither.

    Example: lepton job approve 3f9a --data data/train.csv

    Example: lepton job approve 3f9a --data data/train.csv --missing weight=999

    Example: lepton job approve 3f9a --dataset cleveland/patients
    """
    if bool(data) == bool(dataset):
        raise CommandError("specify either --data FILE or --dataset NAME to train on")
    if basis is not None and not dataset:
        raise CommandError("--basis can only be used with --dataset")
    charge = confirmed_unit = ""
    if not json:
        charge, confirmed_unit = call_member(
            context.obj, lambda member: review_approval(member, job, dataset, ask=not yes)
        )

    async def submit(member: Member) -> Outcome:
        outcome = await member.jobs.approve(
            job,
            data,
            data_set=dataset,
            basis=basis or "",
            accept_range=accept_range or (),
            unit=unit or confirmed_unit,
            missing=missing or (),
            real=real or (),
            read_as=read_as or (),
        )
        return replace(outcome, notes=tuple(note for note in outcome.notes if note != charge))

    publish(context.obj, submit, json=json, done=lambda _: "" if json else _approval_summary(context.obj, job))


@commands.command()
def refuse(
    context: typer.Context,
    job: JobId,
    why: Annotated[str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")],
    json: Json = False,
) -> None:
    """Refuse a proposed job, which ends it for all participants.

    Example: lepton job refuse 3f9a --why "the label is not defined for our patients"
    """
    publish(
        context.obj,
        lambda member: member.jobs.refuse(job, why),
        json=json,
        done=f"Refused job {job[:16]}. It will not run.",
    )


@commands.command()
def withdraw(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Withdraw a job that you proposed, before training starts.

    Example: lepton job withdraw 3f9a
    """
    publish(context.obj, lambda member: member.jobs.withdraw(job), json=json, done=f"Withdrew job {job[:16]}.")


@commands.command()
def start(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Start a job that you proposed, without the participants that have not approved it.

    The job's terms must allow this with `start_with`. The others cease to be participants, and get no model.

    Example: lepton job start 3f9a
    """
    done = f"Started job {job[:16]} with those who approved it. To follow it, run: lepton job watch {job[:16]}"
    publish(context.obj, lambda member: member.jobs.start(job), json=json, done=done)


@commands.command()
def stop(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Stop a running job that you proposed.

    The best model so far becomes the final model. Trees need one more sum of all participants for that. If one is
    offline, a second `stop` ends the job without a model.

    Example: lepton job stop 3f9a
    """
    is_pending = False

    async def stop_job(member: Member) -> Outcome:
        nonlocal is_pending
        outcome = await member.jobs.stop(job)
        is_pending = (await member.jobs.get(job))["state"] == "training"
        return outcome

    def done(_: Outcome) -> str:
        if is_pending:
            return f"Job {job[:16]} stops after its next sum. To wait for its model, run: lepton job watch {job[:16]}"
        return f"Stopped job {job[:16]}. To see its result, run: lepton job show {job[:16]}"

    publish(context.obj, stop_job, json=json, done=done)


@commands.command()
def leave(
    context: typer.Context,
    job: JobId,
    why: Annotated[
        str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")
    ] = "",
    json: Json = False,
) -> None:
    """Leave a running job.

    Your data is no longer used, but your earlier updates remain in the model. The job continues if enough participants
    are left. A tree job needs them all, so it fails without a model.

    Example: lepton job leave 3f9a --why "the study is over"
    """
    done = f"Left job {job[:16]}. It no longer uses your data."
    publish(context.obj, lambda member: member.jobs.leave(job, why), json=json, done=done)


@commands.command(name="list")
def list_jobs(context: typer.Context, json: Json = False) -> None:
    """List the network's jobs, newest first.

    Example: lepton job list
    """
    jobs = call_member(context.obj, lambda member: member.jobs.list())
    if json:
        print_json(jobs)
        return
    rows = [(job["id"][:16], job["name"], job_state(job), round_count(job), reason_of(job)) for job in jobs]
    print_table("jobs", ["id", "name", "state", "round", "reason"], rows)
    print_truncation_hint(jobs, "lepton job show ID")


@commands.command()
def show(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Show a job's terms, protections, participants, recipe and metrics.

    The recipe defines the columns, the model and the training settings.

    Example: lepton job show 3f9a --json
    """
    details = call_member(context.obj, lambda member: member.jobs.get(job))
    if json:
        print_json(details)
        return
    status = call_member(context.obj, lambda member: member.status()) if details.get("failing") else None
    print_job(details, "" if status is None else local_error(details, status))
    if boosting := details.get("boosting"):
        print_losses(details, boosting)
    else:
        print_metrics(details)


@commands.command()
def compare(context: typer.Context, first: JobId, second: JobId, json: Json = False) -> None:
    """Compare the progress and held-out metrics of two jobs.

    Example: lepton job compare 3f9a 77c2
    """

    async def get_both(member: Member) -> list[Job]:
        return [await member.jobs.get(job) for job in (first, second)]

    jobs = call_member(context.obj, get_both)
    if json:
        print_json(jobs)
        return
    print_table("", ["", *(job["name"] for job in jobs)], comparison_rows(jobs))


@commands.command()
def watch(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Show a job's progress until it ends.

    Exits with code 0 only if the job finishes successfully. With --json, it prints only the job that has ended.

    Example: lepton job watch 3f9a
    """
    ended, status = call_member(context.obj, lambda member: (_wait if json else _watch_until_ended)(member, job))
    if json:
        print_json(ended)
    elif not console.is_terminal:
        # In a pipe, `Live` prints no newline after its last table.
        console.print()
    if len(ended["unused_rounds"]) > 1:
        typer.echo(f"note: {unused_rows(ended)}", err=True)
    if ended["state"] != "done":
        error = local_error(ended, status)
        suffix = f". Error on this member: {error}" if error else ""
        raise CommandError(f"the job did not finish ({ended['state']}): {ended['reason']}{suffix}")
    if json:
        return
    lines = outcome_lines(ended, boosting) if (boosting := ended.get("boosting")) else []
    lines.append(f"Training finished. Model SHA-256: {ended['model']}")
    if ended["model_path"] is not None:
        lines.append(f"Saved to {ended['model_path']}")
        lines.append(f"To use it, run: {_command_for_model(ended)}")
    console.print("\n".join(lines), soft_wrap=True, markup=False)


def _command_for_model(job: Job) -> str:
    if JobSpec.from_json(job["recipe"]).has_own_loop:
        return f"lepton model export {job['id'][:16]} --out model.safetensors"
    return f"lepton model predict {job['id'][:16]} --data FILE"


async def _wait(member: Member, job: str) -> tuple[Job, Status]:
    async for latest in member.jobs.watch(job):
        last = latest
    return last


async def _watch_until_ended(member: Member, job: str) -> tuple[Job, Status]:
    """Display a job's progress until it ends. Returns the job and the member's last status."""
    last_line = ""
    notices, rounds = Notices(), RoundLines()
    last_evaluated = -1
    with Live(console=console, refresh_per_second=4) as live:
        async for current, status in member.jobs.watch(job):
            live.update(_progress(current, status))
            # Print these at once, so that a user with a bad column can leave before the first round.
            for message in notices.new(current, status):
                # `typer.echo` bypasses `Live`, whose next refresh would overwrite the line.
                print(sanitize(message, keep_newlines=False), file=sys.stderr)
            if boosting := current.get("boosting"):
                lines = rounds.new(current, boosting)
                line = "; ".join(filter(None, (_state(current), activity(current, boosting))))
            else:
                fresh = [e for e in current["figures"] if e["is_complete"] and e["training_round"] > last_evaluated]
                last_evaluated = max((entry["training_round"] for entry in fresh), default=last_evaluated)
                lines = [round_line(current, entry) for entry in fresh]
                line = f"{_state(current)}; training round {current['training_round']} of {current['rounds']}"
            for text in lines:
                console.print(text, markup=False, highlight=False, soft_wrap=bool(boosting))
            if not console.is_terminal and line != last_line:
                # In a pipe, `Live` prints only its last table.
                typer.echo(line, err=True)
                last_line = line
    return current, status


def _proposal_summary(folder: MemberFolder, outcome: Outcome) -> str:
    early = ""
    # The proposal is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        job = call_member(folder, lambda member: member.jobs.get(outcome.id))
        print_protections(job["protections"])
        if job["start_with"] is not None:
            early = f"\nTo start it once {job['start_with']} have approved, run: lepton job start {outcome.id[:16]}"
    return (
        f"Proposed job {outcome.id[:16]}. Training starts once every participant has approved it.\n"
        f"To review it, run: lepton job show {outcome.id[:16]}\n"
        f"To approve it, run: lepton job approve {outcome.id[:16]} --data FILE{early}"
    )


def _approval_summary(folder: MemberFolder, job: str) -> str:
    summary = f"Approved job {job[:16]}."
    # The approval is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        approved = call_member(folder, lambda member: member.jobs.get(job))
        if missing := _missing_approvals(approved):
            return f"{summary} Waiting for: {', '.join(missing)}. {start_advice(approved)}".rstrip()
    return f"{summary} To follow the training, run: lepton job watch {job[:16]}"


def _missing_approvals(job: Job) -> list[str]:
    return [org for org in job["participants"] if org not in job["approved"]]


def _progress(job: Job, status: Status) -> Table:
    worked_on = status["worked_on"] == job["id"]
    table = Table(
        title=sanitize(f"{job['name']}: {_state(job)}"),
        caption="\n".join(progress_lines(status)) if worked_on else None,
        caption_justify="left",
    )
    if boosting := job.get("boosting"):
        cells = progress_cells(job, boosting)
    else:
        loss = status["loss"] if worked_on else None
        cells = {
            "round": round_count(job, " of "),
            "phase": job["phase"] or "",
            "loss": "" if loss is None else f"{loss:.4f}",
            "cohort": " ".join(job["cohort"]),
        }
    cells = {"height": str(status["height"]), **cells, "waiting for": " ".join(job["awaited"])}
    for column in cells:
        table.add_column(column)
    table.add_row(*cells.values())
    return table


def _state(job: Job) -> str:
    if job["state"] != "proposed":
        return job_state(job)
    return f"waiting for approval from {', '.join(_missing_approvals(job))}"
