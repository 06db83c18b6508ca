"""The command line of `scripts/bench`."""

import argparse
import asyncio
import os
import shutil
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rich.console import Console
from rich.table import Table

from node.app.practice.command import clusters_folder
from node.app.practice.signals import until_signalled
from node.base.errors import EXPLAINED
from tests.bench.isolated import measure_isolated
from tests.bench.metrics import Metric, as_json, describe_machine, machine, median_of, results_file, save_json
from tests.bench.parts import PARTS, SECONDS_MAX, Place, chosen_parts, part_names
from tests.bench.progress import progress
from tests.bench.tcp import chosen_tcp

Measure = Callable[[str, int, argparse.Namespace], Awaitable[list[Metric]]]
"""Takes the metrics of a part's numbered run."""


def main(description: str) -> None:
    """Parse the options and run; exit code 0 only when every part that can run here gave its metrics."""
    options = _options(description)
    try:
        sys.exit(asyncio.run(until_signalled(_run(options, _measure), "bench")))
    except TimeoutError:
        sys.exit(f"bench: a part did not finish within {SECONDS_MAX} s; is something else running on this machine?")
    except EXPLAINED as error:
        sys.exit(f"bench: {error}")


def _options(description: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench", description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"any of: {', '.join(part_names())}")
    parser.add_argument("--json", type=Path, metavar="FILE", help="where to save the results (default: in build/bench)")
    parser.add_argument("--runs", type=int, default=1, help="repeat each part, and report the medians (default: 1)")
    parser.add_argument("--count", type=int, help="the number of rounds, trees, blocks or studies, where it can vary")
    parser.add_argument("--seed", type=int, default=0, help="of the data for whole jobs and commands (default: 0)")
    options = parser.parse_args()
    if options.seed < 0:
        parser.error(f"--seed must be at least 0, not {options.seed}")
    for name in ("runs", "count"):
        if (number := getattr(options, name)) is not None and number < 1:
            parser.error(f"--{name} must be at least 1, not {number}")
    for name in options.parts:
        if not chosen_parts(name):
            parser.error(f"there is no part {name!r}; --help lists them")
    return options


async def _run(options: argparse.Namespace, measure: Measure) -> int:
    console, taken_on = Console(highlight=False, markup=False), machine()
    path = options.json or results_file("-".join(options.parts[:3]) or "all")
    unfinished = list(dict.fromkeys(part for name in options.parts or [None] for part in chosen_parts(name)))
    medians: dict[str, list[Metric]] = {}
    report: dict[str, Any] = {"seed": options.seed, "runs": {}, "seconds": {}, "skipped": {}, "unfinished": unfinished}
    if set(unfinished) & set(chosen_parts("wan")) and (tcp := chosen_tcp()) is not None:
        report["wan_tcp"] = asdict(tcp)
        console.print(f"wan uses {tcp.congestion_control}, with tcp_slow_start_after_idle={tcp.slow_start_after_idle}")

    def save() -> None:
        metrics = [metric for part in medians.values() for metric in part]
        save_json(path, as_json(metrics, taken_on) | report)

    console.print(f"{describe_machine(taken_on)}\nsaving results to {path}", soft_wrap=True)
    save()
    for name in tuple(unfinished):
        if (reason := PARTS[name].why_skipped()) is not None:
            report["skipped"][name] = reason
            console.print(f"skipping {name}: {reason}", soft_wrap=True)
        else:
            console.print(f"measuring {name}: {', '.join(PARTS[name].metrics)}", soft_wrap=True)
            since = time.monotonic()
            runs = []
            for number in range(1, options.runs + 1):
                runs.append(await measure(name, number, options))
                by_metric = list(zip(*runs, strict=True))
                medians[name] = list(map(median_of, by_metric))
                report["runs"] |= {each[0].name: [metric.value for metric in each] for each in by_metric}
                report["seconds"][name] = round((time.monotonic() - since) / number)
                # A later run may fail.
                save()
            _show(console, medians[name])
        unfinished.remove(name)
        save()
    return 0


async def _measure(name: str, run: int, options: argparse.Namespace) -> list[Metric]:
    root = clusters_folder() / f"bench-{time.strftime('%Y%m%d-%H%M%S')}-{os.getpid()}"
    root.mkdir(parents=True)
    since = time.monotonic()
    try:
        async with asyncio.timeout(None if options.count else PARTS[name].seconds_max):
            place = Place(root, options.count or PARTS[name].count, options.seed)
            metrics = await measure_isolated(name, place)
    except asyncio.CancelledError:
        shutil.rmtree(root)
        raise
    # A part that failed leaves its folder behind, for the logs.
    shutil.rmtree(root)
    values = ", ".join(f"{metric.name} {metric.value:.4g}" for metric in metrics)
    progress(f"run {run} of {options.runs} took {time.monotonic() - since:.0f} s: {values}")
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
