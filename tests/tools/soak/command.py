"""The command line of `scripts/search soak`. Stops everything that it started, whatever happens."""

import argparse
import json
import shutil
import sys
import time
from pathlib import Path

import uvloop
from rich.console import Console

from node.app.practice.signals import until_signalled
from node.base.errors import EXPLAINED
from tests.tools import ROOT
from tests.tools.soak.membership import grow_and_shrink
from tests.tools.soak.plan import FaultKind
from tests.tools.soak.run import Order, soak
from tests.tools.soak.screen import Screen, as_json, show_outcome
from tests.tools.soak.work import KINDS

DESCRIPTION = """\
Runs real daemons with random, overlapping faults, during transactions, a secure job, a study and a transfer.
Exit code 0 only if `status` and `doctor` name each fault, all work goes on after it, and nothing is lost or wrong.

scripts/search soak                                      four daemons, five minutes, all kinds of faults
scripts/search soak --minutes 30 --members 16 --seed 3   more daemons, longer, with other faults
scripts/search soak --minutes 2 --faults kill disk-full  only some kinds of faults
scripts/search soak --minutes 30 --work --faults --rate 20
                                                         only transactions, for enough blocks to judge the memory
scripts/search soak --membership 7 --minutes 15          one daemon grows to seven and shrinks to one, under load
scripts/search soak --json soak.json                     also write the report to a JSON file
"""
FILE_WIDTH = 120
MEMBERS_MIN = 4
MINUTES = 5.0
GROWN = 7
MEMBERSHIP_MIN = 2
MEMBERSHIP_MINUTES = 15.0
RATE_PER_S = 5.0
"""Submissions over all members, unless asked otherwise: as two cores carry beside everything else."""


def main() -> None:
    """Parse the options and run; exit code 0 only when everything held."""
    options = _options()
    try:
        sys.exit(uvloop.run(until_signalled(_run(options, ROOT / "clusters"), "soak")))
    except EXPLAINED as error:
        sys.exit(f"soak: {error}")


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/search soak", description=DESCRIPTION, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [kind.name.lower().replace("_", "-") for kind in FaultKind]
    parser.add_argument(
        "--minutes", type=float, metavar="M", help="duration (default: 5); with --membership the limit (15)"
    )
    parser.add_argument("--members", type=int, default=4, metavar="N", help="daemons, 4 or more (default: 4)")
    parser.add_argument("--seed", type=int, default=0, metavar="S", help="chooses the faults (default: 0)")
    parser.add_argument("--rate", type=float, default=RATE_PER_S, metavar="R", help="submissions a second (default: 5)")
    parser.add_argument(
        "--faults", nargs="*", choices=names, default=names, help="kinds of faults (default: all; without a name: none)"
    )
    parser.add_argument(
        "--work", nargs="*", choices=KINDS, default=list(KINDS), help="joint work (default: all; without a name: none)"
    )
    parser.add_argument(
        "--membership",
        type=int,
        nargs="?",
        const=GROWN,
        metavar="N",
        help=f"instead of faults, one daemon grows to N (default: {GROWN}) and shrinks to one",
    )
    parser.add_argument("--dir", type=Path, help="folder for the members' folders (default: a new one in clusters/)")
    parser.add_argument("--keep", action="store_true", help="keep the folders also if all is right")
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the report to this JSON file")
    options = parser.parse_args()
    if options.members < MEMBERS_MIN:
        parser.error(f"--members must be at least {MEMBERS_MIN}: fewer carry no fault")
    if options.membership is not None and options.membership < MEMBERSHIP_MIN:
        parser.error(f"--membership must be at least {MEMBERSHIP_MIN}")
    if options.minutes is None:
        options.minutes = MINUTES if options.membership is None else MEMBERSHIP_MINUTES
    if options.rate <= 0 or options.minutes <= 0:
        parser.error("--rate and --minutes must be above 0")
    options.faults = [FaultKind[name.upper().replace("-", "_")] for name in options.faults]
    if FaultKind.HUNG_DISK in options.faults and options.membership is None and shutil.which("strace") is None:
        parser.error("the fault hung-disk needs strace: install it, or name the other faults with --faults")
    return options


async def _run(options: argparse.Namespace, clusters: Path) -> int:
    console = Console() if sys.stdout.isatty() else Console(width=FILE_WIDTH)
    name = f"soak-{options.members}" if options.membership is None else f"membership-{options.membership}"
    root = (options.dir or clusters / f"{name}-{time.strftime('%Y%m%d-%H%M%S')}").resolve()
    root.mkdir(parents=True)
    members = options.members if options.membership is None else options.membership
    with Screen(console) as screen:
        if options.membership is None:
            order = Order(members, options.minutes * 60, options.seed, options.rate, options.faults, options.work)
            outcome = await soak(root, order, screen)
        else:
            outcome = await grow_and_shrink(
                root,
                most=members,
                seconds=options.minutes * 60,
                seed=options.seed,
                rate_per_s=options.rate,
                screen=screen,
            )
    show_outcome(console, outcome)
    if options.json is not None:
        options.json.write_text(json.dumps(as_json(members, options.seed, outcome), indent=2) + "\n")
    if outcome.holds and not options.keep:
        shutil.rmtree(root)
    else:
        console.print(f"the members' folders and logs are in {root}", highlight=False)
    return 0 if outcome.holds else 1
