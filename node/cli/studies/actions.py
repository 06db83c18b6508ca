"""The `lepton study` commands that work on one study: draft, propose, approve, amend and end it."""

import shlex
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import typer

from node.api import Member, Outcome
from node.api.shapes import Study
from node.cli.basics import (
    Accept,
    CommandError,
    Json,
    MemberFolder,
    WithDerived,
    Yes,
    print_note,
    print_text,
    suggest,
    suggest_data,
    write_out,
)
from node.cli.common import Comment, call_member, publish, report, suggest_to
from node.cli.consent.review import Details, ReviewPrompt
from node.cli.jobs.draft_options import AcceptHeader, ReadAs, Real
from node.cli.ordering import result_first
from node.edge.rpc import OperatorError

StudyId = Annotated[str, typer.Argument(help="The study id, or a prefix of it.")]
OptionalStudyId = Annotated[str, typer.Argument(help="The study id, or a prefix of it. Default: your only study.")]
Force = Annotated[bool, typer.Option("--force", help="Replace the file if it exists.")]
AllowWithoutMe = Annotated[
    bool,
    typer.Option(
        "--allow-without-me",
        help="Permanently allow the other owners to query the same tables without you. Comparing the results reveals "
        "your sums, which can be a single row's values. By default, they may only in other studies, if this one is "
        "not exclusive.",
    ),
]
Epsilon = Annotated[float | None, typer.Option(help="The ε that all queries of a private study may spend together.")]
Ranges = Annotated[
    list[str] | None,
    typer.Option("--range", metavar="COLUMN=LOW,HIGH", help="A public range, for a private study. May be repeated."),
]
DISCLOSURE_HELP = "guarded, or exact for R's results on the pooled rows, if the owners trust the analysts."
WHY_HELP = "The reason. It is recorded on the ledger, where all members can read it."


def _repeated(metavar: str, help: str) -> Any:
    return typer.Option(metavar=metavar, help=f"{help} May be repeated.")


@result_first()
def new(
    context: typer.Context,
    table: Annotated[
        Path | None,
        typer.Argument(help="A CSV, Excel, Parquet, JSON Lines, SPSS, Stata or SAS file, or a data set in your vault."),
    ] = None,
    from_catalog: Annotated[
        str,
        typer.Option(metavar="DATASET", help="Instead of a table, the NAME of the members' data sets, or OWNER/NAME."),
    ] = "",
    out: Annotated[Path, typer.Option("--out", "-o", help="The study file to write.")] = Path("study.toml"),
    name: Annotated[str, typer.Option(help="The study name that other members see.")] = "",
    owner: Annotated[list[str] | None, _repeated("MEMBER", "A member with data. Default: all members.")] = None,
    analyst: Annotated[list[str] | None, _repeated("MEMBER", "A member that may query. Default: the proposer.")] = None,
    disclosure: Annotated[
        str, typer.Option(metavar="LEVEL", help=f"{DISCLOSURE_HELP} Or private, for differential privacy.")
    ] = "guarded",
    epsilon: Epsilon = None,
    delta: Annotated[float | None, typer.Option(help="The δ of a private study. Default: 1e-5.")] = None,
    unit: Annotated[
        str | None,
        typer.Option(
            metavar="COLUMN",
            help="The person ids, if a private study is to protect persons. Each of their n selected rows counts 1/n.",
        ),
    ] = None,
    ranges: Ranges = None,
    read_as: ReadAs = None,
    accept_header: AcceptHeader = False,
    accept: Accept = None,
    force: Force = False,
) -> None:
    """Draft a study from one site's rows, with their columns, missing codes and cohorts.

    Nothing is published. Review and edit the draft before you propose it.

    With --from-catalog, it needs no rows, and marks what you must fill in. The owners default to those that have the
    data set NAME. See docs/catalog.md.

    Example: lepton study new rows.csv --out study.toml

    Example: lepton study new rows.csv --disclosure private --epsilon 4
    """
    require_writable(out, force)
    draft = call_member(
        context.obj,
        lambda member: member.studies.draft(
            table or "",
            from_catalog=from_catalog,
            name=name,
            owners=owner or (),
            analysts=analyst or (),
            read_as=read_as or (),
            accept_header=accept_header,
            accept=accept or (),
            disclosure=disclosure,
            epsilon=epsilon,
            delta=delta,
            unit=unit,
            ranges=ranges or (),
        ),
    )
    write_out(out, draft.text)
    for note in draft.notes:
        print_note(note)
    print_text(f"Wrote {out}. Review it, then run: {suggest('study propose')} {shlex.quote(str(out))}")


@result_first()
def propose(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(help="The study file.")],
    accept: Accept = None,
    yes: Annotated[
        bool, typer.Option("--yes", help="Publish the file's [about] without asking for confirmation.")
    ] = False,
    json: Json = False,
) -> None:
    """Propose a study.

    The file, without its comments, is recorded permanently on the ledger, where all members can read it. Its format is
    described in docs/reference/study-file.md. Notes name the owners whose registered data sets lack a column.

    Example: lepton study propose study.toml
    """

    async def submit(member: Member) -> tuple[Outcome, Study]:
        outcome = await member.studies.propose(file, accept=accept or ())
        return outcome, await member.studies.get(outcome.id)

    outcome, study = call_member(context.obj, submit, yes=yes, json=json)
    level = (study["plan"] or {}).get("disclosure", "")
    options = {"exact": f"{suggest_data()} --accept-exact", "private": "--dataset NAME"}.get(level, suggest_data())
    command = suggest_to(study["owners"], "study approve", context.obj)
    done = (
        f"Proposed study {outcome.id[:8]}. Each data owner ({', '.join(study['owners'])}) must now "
        f"run:\n{command} {outcome.id[:8]} {options}"
    )
    report(outcome, as_json=json, done=done, gives_id=True)


@result_first()
def approve(
    context: typer.Context,
    study: StudyId,
    data: Annotated[
        str,
        typer.Option(
            help="Your table. "
            "A file from elsewhere is first encrypted into the vault, or copied unencrypted to data/ if the vault "
            "cannot hold it, as on macOS."
        ),
    ] = "",
    dataset: Annotated[
        str,
        typer.Option(
            help="A data set in the vault instead: NAME for your own, OWNER/NAME for a fetched one. "
            "NAME@2 selects version 2; the default is the latest."
        ),
    ] = "",
    basis: Annotated[
        str, typer.Option(help="The id of the granted request that permits this use. Default: any valid grant.")
    ] = "",
    missing: Annotated[list[str] | None, _repeated("COLUMN=CODE", "A missing code that only your data has.")] = None,
    real: Real = None,
    omit: Annotated[list[str] | None, _repeated("COLUMN", "Treat all of this column as missing.")] = None,
    include: Annotated[
        list[str] | None, _repeated("COLUMN", "Use a column that you omitted earlier, or its renamed successor.")
    ] = None,
    drop_incomplete: Annotated[
        list[str] | None, _repeated("COLUMN", "Drop the rows that lack this column from the whole study.")
    ] = None,
    drop_undeclared: Annotated[
        list[str] | None, _repeated("COLUMN", "Drop the rows with an undeclared level in this column.")
    ] = None,
    trim_cohorts: Annotated[
        bool | None,
        typer.Option(
            "--trim-cohorts/--no-trim-cohorts",
            help="If a cohort would isolate a few rows, exclude a few more from it (the default), or veto it.",
        ),
    ] = None,
    read_as: ReadAs = None,
    allow_without_me: AllowWithoutMe = False,
    accept: Accept = None,
    accept_exact: Annotated[
        bool,
        typer.Option(
            "--accept-exact",
            help="Accept that the analysts could compute individual values. An exact study needs it, even with --yes.",
        ),
    ] = False,
    follow: Annotated[
        bool,
        typer.Option(
            "--follow",
            help="Let your daemon approve refreshes of an exact study, with later versions of this data set. "
            "Comparing versions reveals the changed rows. See docs/monthly.md.",
        ),
    ] = False,
    comment: Comment = "",
    details: Details = False,
    yes: Annotated[bool, typer.Option("--yes", help="Approve without asking for confirmation.")] = False,
    json: Json = False,
) -> None:
    """Approve a study as a data owner, and choose its data.

    Shows a one-screen review with the warnings on your data, and asks for confirmation. Your daemon then answers
    the study's queries without asking. The ledger records your row count and which of your columns have missing values.

    A private study needs --dataset, with a privacy budget in the study's unit. The ledger then records only your number
    of rows or persons.

    It stops if a value looks like an undeclared missing code, until you pass --missing or --real. The same goes for
    a rare level that it would add to an open column. It also stops if the data set differs in fewer than k rows from a
    version that another study uses.

    For an amendment, it lists the changes since the last version that you approved. Omit the data to reuse exactly
    that approval's data and options. If you name data with another name than before, only --omit carries over.
    For a refresh, omit the data to use the latest version of your data set.

    Without data, it also resumes a study that `lepton data exclude` has paused.

    Example: lepton study approve 5be1 --data rows.csv
    """
    options: dict[str, Any] = {
        "data_set": dataset,
        "basis": basis,
        "read_as": read_as or (),
        "missing": missing or (),
        "real": real or (),
        "omit": omit or (),
        "drop_incomplete": drop_incomplete or (),
        "drop_undeclared": drop_undeclared or (),
        "trim_cohorts": trim_cohorts,
        "include": include or (),
        "allow_without_me": allow_without_me,
        "accept": accept or (),
        "accept_exact": accept_exact,
        "follow": follow,
        "comment": comment,
    }

    async def submit(member: Member) -> tuple[Outcome, Study]:
        id_ = (await member.studies.get(study))["id"]
        outcome = await member.studies.approve(id_, data, **options)
        return outcome, await member.studies.get(id_)

    prompt = ReviewPrompt(yes=yes, json=json, details=details)
    outcome, approved = call_member(context.obj, submit, json=json, confirm=prompt)
    awaited = ", ".join(approved["awaited"])
    spend = " --spend 1%" if approved.get("privacy") else ""
    next_step = f"Waiting for: {awaited}."
    if not awaited:
        next_step = f"Its analysts can now run: {suggest_to(approved['analysts'], 'stats count', context.obj)}{spend}"
    shown = outcome if json else prompt.without_shown(outcome)
    report(shown, as_json=json, done=f"Approved study {approved['id'][:8]}. {next_step}")


def amend(
    context: typer.Context,
    study: OptionalStudyId = "",
    data: Annotated[Path | None, typer.Option(help="Add the levels and resolutions that this table needs.")] = None,
    file: Annotated[Path | None, typer.Option(help="An edited study file, such as from `study show --out`.")] = None,
    cohort: Annotated[str | None, typer.Option(help="The name of the cohort to add.")] = None,
    where: Annotated[list[str] | None, _repeated("CONDITION", "Add a cohort with this condition.")] = None,
    complete: Annotated[list[str] | None, _repeated("COLUMN", "Add a cohort that is complete in this column.")] = None,
    level: Annotated[list[str] | None, _repeated("COLUMN=LEVEL", "Add a level.")] = None,
    numeric: Annotated[list[str] | None, _repeated("COLUMN", "Make a categorical column numeric.")] = None,
    missing: Annotated[list[str] | None, _repeated("COLUMN=CODE", "Add a missing code.")] = None,
    cuts: Annotated[
        list[str] | None, _repeated("COLUMN=POINTS", "Set a histogram's edges, as 18,40,65 or FROM:TO:STEP.")
    ] = None,
    time_grid: Annotated[
        list[str] | None, _repeated("COLUMN=POINTS", "Set the times at which survival curves may step.")
    ] = None,
    derive: Annotated[
        list[str] | None, _repeated("NAME=EXPRESSION", "Add a column such as 'bmi = weight / (height / 100)^2'.")
    ] = None,
    date: Annotated[list[str] | None, _repeated("COLUMN", "Add a date column, for use in --derive.")] = None,
    exposure: Annotated[list[str] | None, _repeated("COLUMN", "Permit offset(log(COLUMN)).")] = None,
    k: Annotated[
        int | None, typer.Option("--k", min=3, max=1_000, help="Set the smallest number of rows in a cell or cohort.")
    ] = None,
    disclosure: Annotated[str | None, typer.Option(metavar="LEVEL", help=DISCLOSURE_HELP)] = None,
    ranges: Ranges = None,
    epsilon: Epsilon = None,
    without: Annotated[
        list[str] | None,
        _repeated("MEMBER", "Leave out a data owner. Once a guarded study has had a query, that needs its consent."),
    ] = None,
    read_as: ReadAs = None,
    accept: Accept = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Propose a new version of a study.

    It replaces the study once every data owner has approved it. It has a fresh quota, and lasts another year if the
    study has expired. Without options, it only renews the study, and lets the owners choose their data again.

    Example: lepton study amend --data rows.csv

    Example: lepton study amend --cohort older --where "age >= 65"

    Example: lepton study amend --file study.toml
    """
    publish(
        context.obj,
        lambda member: member.studies.amend(
            study,
            file=file,
            data=data,
            read_as=read_as or (),
            without=without or (),
            cohort=cohort,
            where=where or (),
            complete=complete or (),
            levels=level or (),
            numeric=numeric or (),
            missing=missing or (),
            cuts=cuts or (),
            time_grids=time_grid or (),
            exposures=exposure or (),
            derive=derive or (),
            dates=date or (),
            k=k,
            ranges=ranges or (),
            epsilon=epsilon,
            disclosure=disclosure,
            accept=accept or (),
        ),
        yes=yes,
        json=json,
        done=lambda outcome: (
            f"Proposed amendment {outcome.id[:8]}. Each data owner must now run this, with --data FILE if it has "
            f"not approved an earlier version:\n{_approve_command(context.obj, outcome.id)}"
            + (" --accept-exact" if disclosure == "exact" else "")
        ),
    )


def refuse(
    context: typer.Context, study: StudyId, why: Annotated[str, typer.Option(help=WHY_HELP)], json: Json = False
) -> None:
    """Refuse a proposed study as a data owner, which ends it.

    Example: lepton study refuse 5be1 --why "no ethics approval"
    """
    publish(
        context.obj, lambda member: member.studies.refuse(study, why), json=json, done=f"Refused study {study[:8]}."
    )


def withdraw(
    context: typer.Context,
    study: StudyId,
    why: Annotated[str, typer.Option(help=WHY_HELP)] = "",
    allow_without_me: AllowWithoutMe = False,
    with_derived: WithDerived = False,
    json: Json = False,
) -> None:
    """End your part in a study, as a data owner or its proposer.

    This ends the study, because the same query with and without your rows would reveal your sums. Once it has had
    queries, the others can continue it only if you pass --allow-without-me: now, later, or when you
    approved. In an exact or private study, they always can. The other versions that you approved end too, unless you
    withdraw your own pending amendment. To reject only another member's amendment, use `lepton study refuse`.

    Example: lepton study withdraw 5be1
    """
    # Imported lazily: it builds the models of all queries.
    from node.api.study.text import AFTER_WITHDRAWAL, WITHOUT_ALLOWED

    choice = WITHOUT_ALLOWED if allow_without_me else AFTER_WITHDRAWAL
    publish(
        context.obj,
        lambda member: member.studies.withdraw(
            study, why, allow_without_me=allow_without_me, with_derived=with_derived
        ),
        json=json,
        done=f"Withdrew from study {study[:8]}, which has ended.\n{choice}",
    )


def require_writable(out: Path, force: bool) -> None:
    """Refuse to replace a file without `--force`."""
    if out.is_file() and not force:
        raise CommandError(f"{out} exists; choose another name with --out, or replace it with --force")


def _approve_command(folder: MemberFolder, study: str) -> str:
    owners: list[str] = []
    # The amendment is already on the ledger, so a failed query must not fail the command.
    with suppress(OperatorError):
        owners = call_member(folder, lambda member: member.studies.get(study))["owners"]
    return f"{suggest_to(owners, 'study approve', folder)} {study[:8]}"
