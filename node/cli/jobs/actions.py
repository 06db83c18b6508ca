"""The `lepton job` commands that publish a transaction, from proposing a job to leaving it."""

from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from node.api import Member, NotAccepted, Outcome
from node.app.authoring.files.jobfile import DEADLINE_MS
from node.app.jobs.waits import missing_approvals, stopping
from node.base.messages import Message
from node.cli.basics import Accept, CommandError, Json, MemberFolder, WithDerived, suggest, suggest_data
from node.cli.common import Comment, call_member, publish, report
from node.cli.consent.review import Details, ReviewPrompt
from node.cli.jobs import continue_options
from node.cli.jobs.draft_options import EnvironmentOption, Missing, ReadAs, Real, SiteArguments
from node.cli.jobs.group import JobId
from node.cli.jobs.protections import print_averaging, print_protections, protections_line, suggest_job_data
from node.cli.jobs.status import can_start_early, start_advice, with_advice
from node.cli.ordering import result_first
from node.cli.verbose import is_verbose
from node.edge.rpc import OperatorError
from node.ledger.contracts.training import (
    DEADLINE_MS_MAX,
    DEADLINE_MS_MIN,
    PARTICIPANTS_MAX,
    ROUNDS_MAX,
    START_WITH_MIN,
)


@result_first()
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
            help="Minimum number of contributors per round. Default: the file's `minimum`, or more than two "
            "thirds of the participants in secure and robust jobs, and otherwise half. Below 3, a job has no masks.",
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
    environment: EnvironmentOption = "",
    accept: Accept = None,
    yes: Annotated[
        bool, typer.Option("--yes", help="Publish the file's [about] without asking for confirmation.")
    ] = False,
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
            environment=environment,
            accept=accept or (),
        ),
        yes=yes,
        json=json,
        done=lambda outcome: "" if json else _proposal_summary(context.obj, outcome),
        gives_id=True,
    )


def propose_again(
    context: typer.Context,
    job: JobId,
    without: Annotated[
        list[str] | None, typer.Option(help="A participant to leave out, such as one that refused. May be repeated.")
    ] = None,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Propose your refused or withdrawn job again, with the same terms.

    All participants must approve the new job. For other terms, or with shared files, propose its job file instead.

    Example: lepton job propose-again 3f9a --without east
    """
    publish(
        context.obj,
        lambda member: member.jobs.propose_again(job, without=without or (), accept=accept or ()),
        json=json,
        done=lambda outcome: "" if json else _proposal_summary(context.obj, outcome),
        gives_id=True,
    )


def continue_job(
    context: typer.Context,
    job: JobId,
    arguments: continue_options.ScriptOptions = None,
    rounds: continue_options.MoreRounds = None,
    participant: continue_options.Added = None,
    without: continue_options.Removed = None,
    settings: continue_options.Settings = None,
    script: continue_options.NewScript = None,
    program: continue_options.NewProgram = None,
    data: continue_options.TrialData = None,
    file: continue_options.NewFiles = None,
    environment: EnvironmentOption = "",
    resume_schedule: continue_options.ResumeSchedule = False,
    accept: Accept = None,
    json: Json = False,
) -> None:
    """Propose a job that trains a finished job's model further.

    The new job has the old one's terms, except for those that you change. Its learning-rate schedule starts again over
    the new rounds. A private job pays its privacy cost again. Trees are kept, and each further round adds to them.

    Example: lepton job continue 3f9a --rounds 10

    Example: lepton job continue 3f9a --set recipe.training.learning_rate=0.01

    Example: lepton job continue 3f9a --data ./images -- --lr 0.001

    Example: lepton job continue 3f9a --script train.py --data ./images
    """
    publish(
        context.obj,
        lambda member: member.jobs.continue_from(
            job,
            rounds=rounds,
            participants=participant or (),
            without=without or (),
            settings=settings or (),
            arguments=arguments or (),
            script=script,
            program=program,
            data=data,
            files=file or (),
            environment=environment,
            resume_schedule=resume_schedule,
            accept=accept or (),
        ),
        json=json,
        done=lambda outcome: "" if json else _proposal_summary(context.obj, outcome),
        gives_id=True,
    )


@result_first()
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
    accept: Accept = None,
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
    environment: Annotated[
        str,
        typer.Option(
            help="Run the job's script or program in this virtual environment, by its name in node.toml. Default: "
            "Lepton's own."
        ),
    ] = "",
    site_arguments: SiteArguments = None,
    comment: Comment = "",
    details: Details = False,
    yes: Annotated[bool, typer.Option("--yes", help="Approve without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Approve a job and choose the data to train on, or to evaluate its model on.

    Shows who asks, the purpose, the data, what leaves, who sees it, until when, the main risk and any warnings. It then
    asks for confirmation. Without a terminal, it needs --yes.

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
    prompt = ReviewPrompt(yes=yes, json=json, details=details)

    async def submit(member: Member) -> Outcome:
        # A prefix could match another job after the question.
        found = await member.jobs.get(job)
        # The question names the unit, so answering it confirms that too.
        confirmed_unit = None if yes else found["privacy_unit"]
        return await member.jobs.approve(
            found["id"],
            data,
            data_set=dataset,
            basis=basis or "",
            accept=accept or (),
            accept_range=accept_range or (),
            unit=unit or confirmed_unit or "",
            missing=missing or (),
            real=real or (),
            read_as=read_as or (),
            environment=environment,
            site_arguments=site_arguments or (),
            comment=comment,
            ask=not (yes and json),
        )

    outcome = call_member(context.obj, submit, json=json, confirm=prompt)
    report(prompt.without_shown(outcome), as_json=json, done="" if json else _approval_summary(context.obj, job))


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


def withdraw(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Withdraw a job that you proposed, before training starts.

    Example: lepton job withdraw 3f9a
    """
    publish(context.obj, lambda member: member.jobs.withdraw(job), json=json, done=f"Withdrew job {job[:16]}.")


def start(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Start a job that you proposed, without the participants that have not approved it.

    The job's terms must allow this with `start_with`. The others cease to be participants, and get no model.

    Example: lepton job start 3f9a
    """
    done = f"Started job {job[:16]} with those who approved it. To follow it, run: {suggest('job watch')} {job[:16]}"
    publish(context.obj, lambda member: member.jobs.start(job), json=json, done=done)


def stop(context: typer.Context, job: JobId, json: Json = False) -> None:
    """Stop a running job that you proposed.

    The best model so far becomes the final model. Trees need a few more sums of all participants for that, so the job
    waits for any that is offline, and stopping it again changes nothing. To give up the trees, run
    `lepton job abandon`. Stopping trees needs the ledger; to stop the use of your data at once, run `lepton job leave`.

    Example: lepton job stop 3f9a
    """
    pending = ""

    async def stop_job(member: Member) -> Outcome:
        nonlocal pending
        try:
            outcome = await member.jobs.stop(job)
        except NotAccepted as error:
            # Not checked first: a stop takes effect at this member whatever the ledger says.
            if json:
                raise
            details = await member.jobs.get(job)
            if (state := details["state"]) in ("done", "failed"):
                raise CommandError(f"job {job[:16]} has already ended ({state}), so nothing was stopped") from error
            if error.outcome.code == "not-proposer":
                raise CommandError(
                    Message.of(
                        "only the proposer, {proposer}, can stop job {job}. Without it, the job ends once too few "
                        "participants remain. To leave, run: {lepton job leave} {job}",
                        proposer=details["proposer"],
                        job=job[:16],
                    )
                ) from error
            raise
        if outcome.final:
            details = await member.jobs.get(job)
            # An older server doesn't say so, but only a tree job still trains after its stop.
            details["is_stopping"] = details["state"] == "training"
            pending = with_advice(details, stopping(details), details["proposer"])
        return outcome

    def done(_: Outcome) -> str:
        if pending:
            return f"{pending}\nTo wait for its model, run: {suggest('job watch')} {job[:16]}"
        return f"Stopped job {job[:16]}. To see its result, run: {suggest('job show')} {job[:16]}"

    publish(context.obj, stop_job, json=json, done=done)


def abandon(
    context: typer.Context,
    job: JobId,
    yes: Annotated[bool, typer.Option("--yes", help="Give up the trees without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Give up the trees of a job that you have stopped, if a participant will not come back.

    The job fails for all members, and has no model. This cannot be undone.

    Example: lepton job abandon 3f9a
    """
    done = f"Gave up job {job[:16]}. It has no model."
    publish(context.obj, lambda member: member.jobs.abandon(job), yes=yes, json=json, done=done)


def leave(
    context: typer.Context,
    job: JobId,
    why: Annotated[
        str, typer.Option(help="The reason. It is recorded on the ledger, where all members can read it.")
    ] = "",
    with_derived: WithDerived = False,
    json: Json = False,
) -> None:
    """Leave a running job.

    Your data is no longer used, but your earlier updates remain in the model. The job continues if enough participants
    are left. A tree job needs them all, so it fails without a model.

    Example: lepton job leave 3f9a --why "the study is over"
    """
    done = f"Left job {job[:16]}. It no longer uses your data."
    publish(context.obj, lambda member: member.jobs.leave(job, why, with_derived=with_derived), json=json, done=done)


def _proposal_summary(folder: MemberFolder, outcome: Outcome) -> str:
    id_ = outcome.id[:16]
    data = suggest_data()
    details = []
    # The proposal is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        job = call_member(folder, lambda member: member.jobs.get(outcome.id))
        if is_verbose():
            print_protections(job["protections"])
            print_averaging(job)
        data = suggest_job_data(job)
        details.append(protections_line(job))
        if job["start_with"] is not None:
            details.append(f"To start it once {job['start_with']} have approved, run: {suggest('job start')} {id_}")
    lines = [
        f"Proposed job {id_}. Training starts once every participant has approved it.",
        f"To review it, run: {suggest('job show')} {id_}",
        f"To approve it, run: {suggest('job approve')} {id_} {data}",
    ]
    return "\n".join([*lines, *details])


def _approval_summary(folder: MemberFolder, job: str) -> str:
    summary = f"Approved job {job[:16]}."
    watch = f"{suggest('job watch')} {job[:16]}"
    # The approval is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        approved = call_member(folder, lambda member: member.jobs.get(job))
        if missing := missing_approvals(approved):
            next_step = f"To follow the job, run: {watch}"
            if can_start_early(approved):
                status = call_member(folder, lambda member: member.status())
                next_step = start_advice(approved, status["org"])
            return f"{summary} Waiting for: {', '.join(missing)}.\n{next_step}"
        if "evaluation" in approved:
            return f"{summary} To wait for the scores, run: {watch}"
        if is_verbose():
            print_averaging(approved)
    return f"{summary} To follow the training, run: {watch}"
