"""`lepton audit`: show the audit trail and the ledger's report on data, and export them."""

import datetime
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.progress import BarColumn, Progress

from node.api import Member
from node.api.oversight.audit_wording import display_text, failure_word, grant_limits
from node.app.documents.auditfile import audit_text, closes_rules, own_uses, readable_audit
from node.app.folder.settings import Folder
from node.app.text.terminal import text_column
from node.cli.basics import CommandError, Json, console, print_json, print_note, print_table, print_text, write_out
from node.cli.common import call_member
from node.cli.ledger.audit_trail import show_integrity, show_trail
from node.cli.ledger.statement import show_statement
from node.ledger.audit import Audit, joined

if TYPE_CHECKING:
    from node.api.ledger import Ledger


def add_to(lepton: typer.Typer) -> None:
    """Register `audit`."""
    lepton.command()(audit)


def audit(
    context: typer.Context,
    data: Annotated[
        str | None,
        typer.Option(help="Audit a data set (owner/name, or just the name if it is yours), or an approved file."),
    ] = None,
    org: Annotated[str | None, typer.Option(help="Audit an organisation: its data and its actions.")] = None,
    agreement: Annotated[
        str | None, typer.Option(help="Show the statement of the agreement with this id, instead of the trail.")
    ] = None,
    person: Annotated[str | None, typer.Option(help="Only what this person did, asked for or approved.")] = None,
    from_: Annotated[str | None, typer.Option("--from", help="Start at this date or time (UTC).")] = None,
    to: Annotated[
        str | None, typer.Option("--to", help="End before this date or time (UTC). The date of --from means that day.")
    ] = None,
    last: Annotated[int, typer.Option(min=0, max=10_000, help="How many of the trail's latest entries to show.")] = 200,
    trail: Annotated[bool, typer.Option("--trail", help="Show only the trail, without the ledger's report.")] = False,
    csv: Annotated[Path | None, typer.Option(help="Export the trail, with people's names, to this CSV file.")] = None,
    out: Annotated[
        Path | None,
        typer.Option("--out", "-o", help="Export the ledger's report and its proofs, without names, to this file."),
    ] = None,
    verify: Annotated[bool, typer.Option("--verify", help="Only check the trail's hash chain.")] = False,
    json: Json = False,
) -> None:
    """Report what was done with data, by whom, when, and who approved it.

    Shows this member's audit trail: each decision and download, and each query, job and task that read its data. For a
    registered data set or an organisation, the ledger's report follows, with each grant and every refused attempt.
    The daemon need not run.

    Anyone with the genesis file can check the ledger's report with `lepton verify`. It names no people, and a large
    one is split into audit.json, audit-2.json and so on. With --data or --org, --json prints that report, unless you
    add --trail.

    An agreement's statement has its terms, signatures, versions, grants, uses, models and deletions. It is exported and
    verified in the same way. See docs/disputes.md.

    Example: lepton audit --data patients --from 2027-01-01 --csv patients.csv

    Example: lepton audit --agreement 5be1 --out statement.json
    """
    subject = {"data": data or "", "org": org or "", "since": from_ or "", "until": to or ""}
    is_trail_only = trail or verify or bool(person) or csv is not None
    if agreement is not None:
        if is_trail_only or any(subject.values()):
            raise CommandError("a statement covers the whole agreement, so --agreement takes only --out and --json")
        _report_agreement(context, agreement, out, json=json)
        return
    if context.obj.remote:
        if out is not None or (json and (data or org) and not is_trail_only):
            raise CommandError("the ledger's report needs the server; for the trail alone, use --trail or --csv")
        is_trail_only = True
    if out is not None and is_trail_only:
        raise CommandError("--out exports the ledger's report, so it cannot have --person, --trail, --csv or --verify")
    if csv is not None:
        for warning in call_member(
            context.obj, lambda member: member.audit.export(csv, person=person or "", **subject)
        ):
            print_note(warning)
        (print_note if json else print_text)(f"Exported to {csv}. Times are in UTC. It names people: keep it private.")
        if not (json or verify):
            return
    ledger = Member(context.obj.dir).ledger
    # A copy of the ledger, without a member's folder around it, has no trail.
    shows_trail = not (json or out) and Folder(context.obj.dir).settings.exists()
    is_proven = out is not None or (
        not is_trail_only and bool(org or (data and (not shows_trail or ledger.is_registered(data))))
    )
    # Raises for an invalid subject before anything is printed.
    parts = _read_ledger(ledger, subject, is_quiet=json) if is_proven else None
    if parts is None or shows_trail:
        shown = 0 if verify else last
        report = call_member(context.obj, lambda member: member.audit.trail(person=person or "", last=shown, **subject))
        if json:
            print_json(report)
        else:
            (show_integrity if verify else show_trail)(report)
        if verify and report["damage"]:
            raise CommandError("the audit trail has been altered; compare it with a backup")
    if parts is not None:
        _report_ledger(parts, out, json=json)


def _report_agreement(context: typer.Context, agreement: str, out: Path | None, *, json: bool) -> None:
    statement = call_member(context.obj, lambda member: member.ledger.statement(agreement, out))
    if json:
        print_json(statement)
        return
    if out is not None:
        print_text(f"Exported to {out}. To verify it, run: lepton verify {out} --genesis genesis.json")
    show_statement(statement)


def _read_ledger(ledger: "Ledger", subject: dict[str, str], *, is_quiet: bool) -> Iterator[Audit]:
    with Progress(text_column("reading blocks"), BarColumn(), console=console, disable=is_quiet) as bar:
        task = bar.add_task("", total=None)
        parts = ledger.audit(**subject, progress=lambda height, top: bar.update(task, completed=height, total=top))
        first = next(parts)
        bar.update(task, completed=bar.tasks[0].total)
    return chain((first,), parts)


def _report_ledger(parts: Iterator[Audit], out: Path | None, *, json: bool) -> None:
    number, json_parts = 0, list[Audit]()
    for number, part in enumerate(parts, start=1):
        file = out if out is None or number == 1 else out.with_stem(f"{out.stem}-{number}")
        if file is not None:
            write_out(file, audit_text(part))
        if json:
            json_parts.append(part)
            continue
        show_audit(readable_audit(part))
        if file is not None:
            print_text(f"Exported to {file}. To verify it, run: lepton verify {file} --genesis genesis.json")
    if json:
        print_json(readable_audit(joined(json_parts)))
    elif number > 1:
        print_text(
            f"The audit was split into {number} parts, in chronological order. To check that it is complete, pass all "
            "the files to lepton verify together.",
        )


def show_audit(report: dict[str, Any]) -> None:
    """Print an audit's grants, transactions, completeness checks and limitations."""
    subject = report["data"] or report["org"]
    columns = ["recipient", "operation", "purpose", "agreement", "decided", "ended", "status now", "attempts", "uses"]
    if report["org"]:
        columns.insert(0, "data")
    uses = own_uses(report)
    if uses:
        print_table(f"Access: {subject}", columns, [_access_row(use)[-len(columns) :] for use in uses])
    else:
        print_text(f"This report has no grants for {subject}. A member needs none to approve work on its own data.")
    for use in uses:
        notes = grant_limits(use["terms"]) if "terms" in use else []
        if "deleted" in use:
            notes.append(f"deleted, as the recipient stated in block {use['deleted']['height']}")
        if notes:
            print_text(f"Grant {use['basis'][:12]} to {use['recipient']}: {'; '.join(notes)}.")
    if any(use["fetched"] for use in uses):
        print_text("The ledger records attempts to fetch. Only the owner's audit trail says whether data was sent.")
    print_table(
        f"Transactions: {subject}",
        ["time (UTC)", "block", "sender", "call", "details", "outcome"],
        [_transaction_row(row, report["data"]) for row in report["transactions"]],
    )
    head = report["head"]
    print_text(f"Covers chain {report['chain'][:16]} up to block {head['height']} ({_utc(head['time_ms'])} UTC).")
    for claim in report["whole"]:
        coverage = "all shown" if claim["whole"] else f"only {claim['shown']} shown; the audit is NOT complete"
        print_text(f"{display_text(claim['what'])}: {claim['counted']} on the ledger, {coverage}")
    for sentence in report["not_proven"]:
        print_text(f"Not proven: {display_text(sentence)}")


def _access_row(use: dict[str, Any]) -> tuple[object, ...]:
    decided, ended = use["decided"], use["ended"]
    jobs = [f"job {job['job'][:12]}" for job in use["trained"]]
    if "analysed" in use:
        jobs.append(f"queries: {sum(bool(entry['query']) for entry in use['analysed'])}")
    return (
        use["data"],
        use["recipient"],
        use["operation"],
        use["purpose"] if use["basis"] else "(own data, no grant)",
        use["agreement"][:12],
        "" if decided is None else f"{use['outcome']}, block {decided['height']}",
        "" if ended is None else f"block {ended['height']}",
        use["at_head"],
        ", ".join(f"block {fetch['height']}" for fetch in use["fetched"]),
        " ".join(jobs),
    )


def _transaction_row(row: dict[str, Any], data: str) -> tuple[object, ...]:
    fields = [
        *row["data"],
        row["recipient"] and f"to {row['recipient']}",
        row["operation"],
        row["purpose"],
        row["words"],
    ]
    labels = {"basis": "basis", "agreement": "agreement", "job": "query" if row["operation"] == "statistics" else "job"}
    ids = [f"{label} {row[key][:12]}" for key, label in labels.items() if row[key]]
    outcome = (
        ", ".join(map(display_text, row["events"])) or "accepted"
        if row["accepted"]
        else f"{failure_word(row)}: {row['reason']} ({row['code']})"
    )
    if closes_rules(row, data):
        outcome = "this contract no longer covers the data set"
    line = f"; line {row['rule_line']} of the owner's rules" if row["rule_line"] else ""
    details = "; ".join(part for part in (*fields, *ids) if part)
    return (_utc(row["time_ms"]), row["height"], row["org"], row["call"], details, outcome + line)


def _utc(time_ms: int) -> str:
    return datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
