"""`lepton doctor`: diagnose a member's problems and suggest fixes."""

import asyncio
import dataclasses
from typing import Annotated

import typer
from rich.table import Column, Table
from rich.text import Text

from node.app.admin.doctor import Finding, Severity, Snapshot, examine, gather
from node.app.folder.settings import SettingsError
from node.app.text.units import counted
from node.cli.admin.status import peers_table
from node.cli.basics import CommandError, Json, console, error_code, print_json, sanitize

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
    a member's. See docs/self-check.md.

    Example: lepton doctor
    """
    try:
        snapshot = asyncio.run(gather(context.obj.dir, tests_gpus=gpu, is_full=full))
    except SettingsError as error:
        typer.echo(f"lepton: {error}", err=True)
        if json:
            print_json({"error": str(error), "code": error_code(error)})
        raise typer.Exit(CANNOT_RUN) from error
    findings = examine(snapshot)
    problems = [finding for finding in findings if finding.severity is Severity.PROBLEM]
    if json:
        print_json(as_json(snapshot, findings))
    else:
        _print_findings(snapshot, findings)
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


def _print_findings(snapshot: Snapshot, findings: list[Finding]) -> None:
    texts = Column("finding", overflow="fold"), Column("fix", overflow="fold")
    table = Table("", "", *texts, title=f"{snapshot.org}", title_justify="left", show_lines=False)
    area = ""
    for finding in findings:
        mark = Text(finding.severity.name.lower(), _COLOURS[finding.severity])
        table.add_row(
            "" if finding.area == area else finding.area, mark, sanitize(finding.says), sanitize(finding.advice)
        )
        area = finding.area
    console.print(table)
    if snapshot.daemon is not None and snapshot.daemon.peers:
        console.print(peers_table(snapshot.daemon))
