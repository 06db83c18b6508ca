"""`lepton practice`: example data, and a network on this machine that holds the user's own data."""

import asyncio
import shlex
import tempfile
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer
from typer import Argument, Option

from node.base.findings.acceptance import accepting, require_accepted
from node.base.limits import PARTICIPANTS_MAX
from node.cli.basics import Accept, CommandError, print_text
from node.cli.jobs.draft_options import ReadAs

commands = typer.Typer(no_args_is_help=True, help="Get example data, and practise on a network on this machine.")

Network = Annotated[Path, Argument(help="The network's folder, which has a folder for each member.")]


class Example(StrEnum):
    """The scenarios whose data is a plain table."""

    HEART = "heart"
    CREDIT = "credit"
    DRIVES = "drives"
    FLIGHTS = "flights"
    TRAFFIC = "traffic"


@commands.command("data")
def write_data(
    name: Annotated[
        Example,
        Argument(
            help="Patients, loans, hard drives, flights or hourly traffic; see docs/try.md#try-the-other-scenarios."
        ),
    ],
    out: Annotated[Path, Option(help="The file to create: .csv, .parquet or .xlsx.")],
) -> None:
    """Write a table of real example data.

    Its first column says which organisation a row belongs to, and its last column is the label.

    Example: lepton practice data heart --out patients.csv
    """
    if out.exists():
        raise CommandError(f"{out} already exists; choose another file with --out")
    # Imported here, as below, because it loads torch, which would slow down the help.
    from node.app.practice.examples import write_example

    rows = write_example(name.value, out)
    print_text(f"Wrote {len(rows):,} rows and {rows.num_columns} columns to {out}.")


@commands.command()
def start(
    network: Network,
    data: Annotated[
        list[Path], Option(help="A member's file or folder; repeat it for each member. Or one table to divide.")
    ],
    split_by: Annotated[
        str | None, Option(metavar="COLUMN", help="Make a member of each value in this column.")
    ] = None,
    sites: Annotated[
        int | None, Option(min=1, max=PARTICIPANTS_MAX, help="Divide the table among this many members at random.")
    ] = None,
    read_as: ReadAs = None,
    accept: Accept = None,
) -> None:
    """Start a network on this machine whose members hold your data.

    The daemons keep running until `lepton practice stop`. Each member gets an unencrypted copy of its file, or a link
    to its folder. They run the programs that you allow even if this machine has no sandbox.

    Example: lepton practice start demo --data patients.csv --split-by hospital
    """
    divides = split_by is not None or sites is not None
    if missing := [path for path in data if not path.exists()]:
        raise CommandError(f"{missing[0]} does not exist")
    if (split_by is not None and sites is not None) or divides != (len(data) == 1) or len(data) > PARTICIPANTS_MAX:
        raise CommandError(
            f"give --data for each of 2 to {PARTICIPANTS_MAX} members, or one table with either --split-by or --sites"
        )
    if read_as and not divides:
        raise CommandError("--read-as applies only to a table that is divided; give it when a member approves")
    if network.exists() and any(network.iterdir()):
        raise CommandError(f"{network} is not empty; choose another folder")
    from node.api.simulation.partition import Division, divide, site_names
    from node.app.practice import signals
    from node.app.practice.practice import start_network

    with tempfile.TemporaryDirectory(prefix="lepton-") as scratch:
        if divides:
            division = Division(split_by, sites, tuple(read_as or ()))
            reading: list[str] = []
            parts = dict(divide(division, data[0], Path(scratch), None, print_text, reading.append))
            # The members' files no longer show what the table's reader has found.
            with accepting(accept or ()):
                require_accepted(reading)
        else:
            parts = dict(zip(site_names([("", path) for path in data]), data, strict=True))
        network.mkdir(parents=True, exist_ok=True)
        with signals.raised():
            placed = asyncio.run(start_network(network.resolve(), parts))
    first = shlex.quote(str(network / next(iter(placed))))
    print_text(f"Started these members. To act as one, add its folder, as in: lepton --dir {first} status")
    for org, path in placed.items():
        print_text(f"  {network / org}, with {path}")
    print_text(f"To stop them, run: lepton practice stop {shlex.quote(str(network))}")


@commands.command()
def stop(network: Network) -> None:
    """Stop the daemons of `lepton practice start` or `lepton spawn --keep`.

    Nothing is deleted. To restart a member, run `lepton --dir NETWORK/MEMBER run`.

    Example: lepton practice stop demo
    """
    from node.app.practice.practice import stop_network

    stopped = asyncio.run(stop_network(network))
    print_text(f"Stopped {', '.join(stopped)}." if stopped else "No member was running.")
