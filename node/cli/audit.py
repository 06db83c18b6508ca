"""`lepton audit`: report who accessed data, and export the report with proofs."""

import datetime
from itertools import chain
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.progress import BarColumn, Progress

from node.api import Member
from node.api.audit_wording import display_text
from node.cli.basics import Json, console, print_json, print_table, print_text, write_out
from node.common.terminal import text_column
from node.documents.auditfile import audit_text, readable_audit
from node.ledger.audit import Audit, joined


def add_to(lepton: typer.Typer) -> None:
    """Register `audit`."""
    lepton.command()(audit)


def audit(
    context: typer.Context,
    data: Annotated[
        str | None, typer.Option(help="Audit a data set: owner/name, or just the name if it is yours.")
    ] = None,
    org: Annotated[str | None, typer.Option(help="Audit an organisation: its data and its actions.")] = None,
    from_: Annotated[str | None, typer.Option("--from", help="Start at this date or time (UTC).")] = None,
    to: Annotated[str | None, typer.Option("--to", help="End before this date or time (UTC).")] = None,
    out: Annotated[
        Path | None, typer.Option("--out", "-o", help="Export the audit and its proofs to this file.")
    ] = None,
    json: Json = False,
) -> None:
    """Report who accessed which data, when and why.

    Lists each grant with its purpose and agreement, and every refused attempt. Reads this member's copy of the ledger,
    so the daemon need not run.

    Anyone with the genesis file can check an exported audit with `lepton verify`. A large audit is split into
    audit.json, audit-2.json and so on.

    Example: lepton audit --data patients --out audit.json
    """
    with Progress(text_column("reading blocks"), BarColumn(), console=console, disable=json) as bar:
        task = bar.add_task("", total=None)
        parts = Member(context.obj.dir).ledger.audit(
            data=data or "",
            org=org or "",
            since=from_ or "",
            until=to or "",
            progress=lambda height, top: bar.update(task, completed=height, total=top),
        )
        first = next(parts)
        bar.update(task, completed=bar.tasks[0].total)
    number, json_parts = 0, list[Audit]()
    for number, part in enumerate(chain((first,), parts), start=1):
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
    columns = ["recipient", "operation", "purpose", "agreement", "decided", "ended", "status", "fetched", "jobs"]
    if report["org"]:
        columns.insert(0, "data")
    # A refused request may name a grant of other data. That grant is part of the audit, but not of this table.
    uses = [use for use in report["access"] if report["org"] or use["data"] == report["data"]]
    print_table(f"Access: {subject}", columns, [_access_row(use)[-len(columns) :] for use in uses])
    if any(use["fetched"] for use in uses):
        print_text("A fetch is recorded when it starts, even if nothing was then delivered.")
    print_table(
        f"Transactions: {subject}",
        ["time (UTC)", "block", "sender", "call", "details", "outcome"],
        [_transaction_row(row) for row in report["transactions"]],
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
    jobs = [job["job"][:12] for job in use["trained"]]
    if "analysed" in use:
        jobs.append(f"queries: {sum(bool(entry['query']) for entry in use['analysed'])}")
    return (
        use["data"],
        use["recipient"],
        use["operation"],
        use["purpose"],
        use["agreement"][:12],
        "" if decided is None else f"{use['outcome']}, block {decided['height']}",
        "" if ended is None else f"block {ended['height']}",
        use["at_head"],
        ", ".join(f"block {fetch['height']}" for fetch in use["fetched"]),
        " ".join(jobs),
    )


def _transaction_row(row: dict[str, Any]) -> tuple[object, ...]:
    fields = [
        *row["data"],
        row["recipient"] and f"to {row['recipient']}",
        row["operation"],
        row["purpose"],
        row["words"],
    ]
    ids = [f"{what} {row[what][:12]}" for what in ("basis", "agreement", "job") if row[what]]
    outcome = ", ".join(row["events"]) or "accepted" if row["accepted"] else f"refused: {row['reason']} ({row['code']})"
    line = f"; line {row['rule_line']} of the owner's rules" if row["rule_line"] else ""
    details = "; ".join(part for part in (*fields, *ids) if part)
    return (_utc(row["time_ms"]), row["height"], row["org"], row["call"], details, outcome + line)


def _utc(time_ms: int) -> str:
    return datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
