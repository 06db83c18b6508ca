"""`lepton doctor`: diagnose a member's problems and suggest fixes."""

import asyncio
import dataclasses
from collections import Counter
from typing import Annotated

import typer
from rich.table import Column, Table
from rich.text import Text

from node.app.admin.doctor import Finding, Severity, Snapshot, examine, gather
from node.app.folder.settings import SettingsError
from node.app.text.units import counted
from node.cli.admin.status import peers_table
from node.cli.basics import CommandError, Json, adapt, console, error_code, print_json, print_text, sanitize
from node.cli.verbose import is_verbose

CANNOT_RUN = 2
_COLOURS = {Severity.OK: "green", Severity.NOTE: "cyan", Severity.WARNING: "yellow", Severity.PROBLEM: "bold red"}


def add_to(lepton: typer.Typer) -> None:
    """Register the command."""
    lepton.command()(doctor)


def doctor(
    context: typer.Context,
    gpu: Annotated[
        bool,
        typer.Option("--gpu", help="Also train on each GPU and with two ranks, and compare with the CPU."),
    ] = False,
    full: Annotated[
        bool, typer.Option("--full", help="Verify all locally stored data, however long that takes.")
    ] = False,
    json: Json = False,
) -> None:
    """Diagnose problems and suggest fixes.

    Checks keys, stored files, clocks, disk space, ports, versions, peer connections, the quorum and database sources,
    with or without a running daemon. Exits with code 0 if healthy, 1 if there are problems, and 2 if the folder is not
    a member's. With --verbose, it also lists the checks that passed, and the peers. See docs/self-check.md.

    Example: lepton doctor
    """
    try:
        snapshot = asyncio.run(gather(context.obj.dir, tests_gpus=gpu, is_full=full))
    except SettingsError as error:
        typer.echo(f"lepton: {adapt(str(error))}", err=True)
        if json:
            print_json({"error": str(error), "code": error_code(error)})
        raise typer.Exit(CANNOT_RUN) from error
    findings = examine(snapshot)
    problems = [finding for finding in findings if finding.severity is Severity.PROBLEM]
    if json:
        print_json(as_json(snapshot, findings))
    else:
        _print_findings(snapshot, findings, asked_area="device" if gpu else "")
    if problems:
        raise CommandError(f"{counted(len(problems), 'problem')} found")


def as_json(snapshot: Snapshot, findings: list[Finding]) -> dict[str, object]:
    """Return the findings and measurements as a JSON object."""
    return {
        "org": snapshot.org,
        "healthy": all(finding.severity is not Severity.PROBLEM for finding in findings),
        "findings": [
            {**dataclasses.asdict(finding), "severity": finding.severity.name.lower()} for finding in findings
        ],
        "readings": dataclasses.asdict(snapshot),
    }


def _print_findings(snapshot: Snapshot, findings: list[Finding], *, asked_area: str = "") -> None:
    """Print the verdict, and then the findings, worst first.

    Checks that passed are listed only with `--verbose`, or if the user has asked for their area.
    """
    counts = Counter(finding.severity for finding in findings)
    print_text(_verdict(snapshot.org, counts))
    shown = findings
    if not is_verbose():
        shown = [finding for finding in findings if finding.severity is not Severity.OK or finding.area == asked_area]
    if shown:
        console.print(_findings_table(sorted(shown, key=lambda finding: -finding.severity)))
    passed = f"{counted(counts[Severity.OK], 'check')} passed."
    print_text(passed if is_verbose() else f"{passed} To list them, add --verbose.")
    if is_verbose() and snapshot.daemon is not None and snapshot.daemon.peers:
        console.print(peers_table(snapshot.daemon))


def _verdict(org: str, counts: Counter[Severity]) -> str:
    severities = (Severity.PROBLEM, Severity.WARNING, Severity.NOTE)
    parts = [counted(counts[severity], severity.name.lower()) for severity in severities if counts[severity]]
    tally = ", ".join(parts)
    if counts[Severity.PROBLEM]:
        return f"{org} needs attention: {tally}."
    return f"{org} works, with {tally}." if tally else f"{org} is healthy."


def _findings_table(findings: list[Finding]) -> Table:
    table = Table("", "", Column("finding", overflow="fold"), Column("fix", overflow="fold"))
    for finding in findings:
        mark = Text(finding.severity.name.lower(), _COLOURS[finding.severity])
        table.add_row(finding.area, mark, sanitize(adapt(finding.says)), sanitize(adapt(finding.advice)))
    return table
