"""`lepton audit`: show who had access to data, and export that as a file that anybody can verify."""

import datetime
from itertools import chain
from pathlib import Path
from typing import Annotated, Any

import typer
from rich.progress import BarColumn, Progress, TextColumn

from node.api import Member
from node.app.formats.auditfile import audit_text, readable_audit
from node.cli.common import Json, console, print_json, print_table, write_out
from node.ledger.audit import Audit, joined


def add_to(lepton: typer.Typer) -> None:
    """Add `audit` to the top level."""
    lepton.command()(audit)


def audit(
    context: typer.Context,
    data: Annotated[
        str | None, typer.Option(help="Audit a data set: owner/name, or the name alone if it is yours.")
    ] = None,
    org: Annotated[str | None, typer.Option(help="Audit an organisation: its data, and what it did.")] = None,
    from_: Annotated[str | None, typer.Option("--from", help="Begin at this date or time (UTC).")] = None,
    to: Annotated[str | None, typer.Option("--to", help="End before this date or time (UTC).")] = None,
    out: Annotated[
        Path | None, typer.Option("--out", "-o", help="Write the audit with its proofs to this file.")
    ] = None,
    json: Json = False,
) -> None:
    """Show who had access to which data, when, for what and under which agreement, and every refused attempt.

    Reads this member's copy of the ledger; the daemon need not run. Anybody who has the genesis file can check the
    exported file with `lepton verify`, without a node. A large audit is written to several files: audit.json,
    audit-2.json and so on.

    Example: lepton --dir cleveland audit --data patients --out audit.json
    """
    with Progress(TextColumn("reading blocks"), BarColumn(), console=console, disable=json) as bar:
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
    number, printed = 0, list[Audit]()
    for number, found in enumerate(chain((first,), parts), start=1):
        file = out if out is None or number == 1 else out.with_stem(f"{out.stem}-{number}")
        if file is not None:
            write_out(file, audit_text(found))
        if json:
            printed.append(found)
            continue
        show_audit(readable_audit(found))
        if file is not None:
            words = f"exported to {file}; verify it with: lepton verify {file} --genesis genesis.json"
            console.print(words, soft_wrap=True)
    if json:
        print_json(readable_audit(joined(printed)))
    elif number > 1:
        console.print(
            f"The audit is too large for one file: it has {number} parts, in order of time. Give all files to "
            "lepton verify at once, because only together do they show that nothing was left out.",
            soft_wrap=True,
        )


def show_audit(shown: dict[str, Any]) -> None:
    """Print an audit: who had access, what happened, whether it is complete, and what it does not prove."""
    subject = shown["data"] or shown["org"]
    columns = ["who", "operation", "purpose", "agreement", "decided", "ended", "at the end", "fetched", "trained in"]
    if shown["org"]:
        columns.insert(0, "data")
    # A refused request may name a grant of other data. That grant is part of the audit, but not of this table.
    uses = [use for use in shown["access"] if shown["org"] or use["data"] == shown["data"]]
    print_table(f"{subject}: who had access", columns, [_use(use)[-len(columns) :] for use in uses])
    print_table(
        f"{subject}: what happened",
        ["time (UTC)", "block", "who", "call", "about", "outcome"],
        [_row(row) for row in shown["transactions"]],
    )
    head = shown["head"]
    console.print(f"up to block {head['height']} of {_time(head['time_ms'])}, chain {shown['chain'][:16]}")
    for claim in shown["whole"]:
        words = "all are shown" if claim["whole"] else f"only {claim['shown']} are shown: the audit is NOT complete"
        console.print(f"{claim['what']}: the ledger counts {claim['counted']}, {words}")
    for sentence in shown["not_proven"]:
        console.print(f"not proven: {sentence}", soft_wrap=True)


def _use(use: dict[str, Any]) -> tuple[object, ...]:
    decided, ended = use["decided"], use["ended"]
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
        " ".join(f"{job['job'][:12]}" for job in use["trained"]),
    )


def _row(row: dict[str, Any]) -> tuple[object, ...]:
    about = [
        *row["data"],
        row["recipient"] and f"to {row['recipient']}",
        row["operation"],
        row["purpose"],
        row["words"],
    ]
    ids = [f"{what} {row[what][:12]}" for what in ("basis", "agreement", "job") if row[what]]
    outcome = ", ".join(row["events"]) or "accepted" if row["accepted"] else f"refused: {row['reason']} ({row['code']})"
    line = f"; line {row['rule_line']} of the owner's rules" if row["rule_line"] else ""
    words = "; ".join(part for part in (*about, *ids) if part)
    return (_time(row["time_ms"]), row["height"], row["org"], row["call"], words, outcome + line)


def _time(time_ms: int) -> str:
    return datetime.datetime.fromtimestamp(time_ms / 1000, datetime.UTC).strftime("%Y-%m-%d %H:%M:%S")
