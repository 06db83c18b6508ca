"""The command line of `scripts/bench`."""

import argparse
import asyncio
import os
import shutil
import sys
import time
from pathlib import Path

import uvloop
from rich.console import Console
from rich.table import Table

from node.base.errors import EXPLAINED
from node.local.command import clusters_folder
from node.local.signals import until_signalled
from tests.tools.bench.growth import COUNT
from tests.tools.bench.metrics import Metric, as_json, describe_machine, machine, results_file, save_json
from tests.tools.bench.parts import PARTS, Place, chosen_parts, part_names
from tests.tools.bench.trees import TABLE


def main(description: str) -> None:
    """Parse the options and run; exit code 0 only when every part that can run here gave its metrics."""
    options = _options(description)
    try:
        sys.exit(uvloop.run(until_signalled(_run(options), "bench")))
    except TimeoutError:
        sys.exit("bench: a part took longer than it may; is something else running on this machine?")
    except EXPLAINED as error:
        sys.exit(f"bench: {error}")


def _options(description: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "part",
        nargs="?",
        choices=part_names(),
        help="the part to measure (default: all but those that take very long)",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="where to save the results (default: in build/bench)")
    parser.add_argument(
        "--count", type=int, default=COUNT, help=f"training rounds, tasks and transfers in `memory` (default: {COUNT})"
    )
    parser.add_argument(
        "--table", default=TABLE, help=f"the rows of the jobs in `trees`, as for bench-drafts (default: {TABLE})"
    )
    options = parser.parse_args()
    if options.count < 1:
        parser.error(f"--count must be at least 1, not {options.count}")
    return options


async def _run(options: argparse.Namespace) -> int:
    console, taken_on = Console(highlight=False, markup=False), machine()
    path, unfinished = options.json or results_file(options.part or "all"), chosen_parts(options.part)
    found: list[Metric] = []
    skipped: dict[str, str] = {}
    console.print(f"{describe_machine(taken_on)}\nsaving results to {path}", soft_wrap=True)
    while True:
        save_json(path, {**as_json(found, taken_on), "skipped": skipped, "unfinished": unfinished})
        if not unfinished:
            return 0
        name = unfinished.pop(0)
        if (reason := PARTS[name].why_skipped()) is not None:
            skipped[name] = reason
            console.print(f"skipping {name}: {reason}", soft_wrap=True)
            continue
        console.print(f"measuring {name}: {', '.join(PARTS[name].metrics)}")
        metrics = await _measure(name, options)
        _show(console, metrics)
        found += metrics


async def _measure(name: str, options: argparse.Namespace) -> list[Metric]:
    root = clusters_folder() / f"bench-{name}-{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    root.mkdir(parents=True)
    try:
        async with asyncio.timeout(PARTS[name].seconds_max):
            metrics = await PARTS[name].measure(Place(root, options.count, options.table))
    except asyncio.CancelledError:
        shutil.rmtree(root)
        raise
    # A part that failed leaves its folder behind, for the logs.
    shutil.rmtree(root)
    return metrics


def _show(console: Console, found: list[Metric]) -> None:
    table = Table("figure", "value", "raw number", "")
    table.columns[1].justify = table.columns[3].justify = "right"
    for metric in found:
        first = True
        for name, value in metric.raw.items() or {"": float("nan")}.items():
            shown = (metric.name, f"{metric.value:.4g}") if first else ("", "")
            table.add_row(*shown, name, f"{value:,.4g}" if abs(value) < 1_000 else f"{value:,.0f}")
            first = False
        table.add_section()
    console.print(table)
