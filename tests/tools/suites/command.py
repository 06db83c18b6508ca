"""The command line of `scripts/test`."""

import argparse
import compileall
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NoReturn

import pytest

from node.base.machine import usable_cores
from tests.tools import ROOT
from tests.tools.suites.environments import BUILD
from tests.tools.suites.table import PLAIN, SETUPS, Setup, owner_of
from tests.tools.suites.tiers import CI, QUICK, RELEASE, TIERS, up_to

WORKERS_MAX = 16
"""Each worker collects all tests and has its own fork server, and the longest file limits the gain."""
PROGRESS = BUILD / "release-progress"
"""For each setup, the tests that have passed in the last run of the whole release tier."""
_FILTERS = ("-k", "-m", "--lf", "--last-failed")
_NEEDING_TERMINAL = {"-s", "--pdb", "--trace"}


@dataclass(frozen=True, slots=True)
class Plan:
    """What a command line asks for. Each setup is one run of pytest."""

    tiers: tuple[str, ...]
    setups: tuple[Setup, ...]
    arguments: tuple[str, ...]
    """The user's arguments for pytest."""
    resumes: bool = False

    @property
    def is_whole_release(self) -> bool:
        return RELEASE in self.tiers and len(self.setups) > 1 and not _selects_tests(self.arguments)


def main(description: str) -> NoReturn:
    """Replace this process with pytest, or run this script once for each setup."""
    os.chdir(ROOT)
    plan = parse(sys.argv[1:], description)
    if len(plan.setups) > 1:
        sys.exit(_run_each_setup(plan))
    (setup,) = plan.setups
    try:
        command = setup.prepare()
    except subprocess.CalledProcessError as error:
        sys.exit(f"{shlex.join(map(str, error.cmd))} failed; see above. Correct the cause, then run this again.")
    # Tests start hundreds of processes. If Python is told to keep no bytecode, each would compile the sources again.
    for folder in ("lepton", "node", "tests/tools"):
        compileall.compile_dir(folder, quiet=2, workers=0)
    os.execvp(command[0], [*command, *pytest_arguments(setup, plan.tiers, plan.arguments, usable_cores())])


def parse(words: Sequence[str], description: str = "") -> Plan:
    """The plan for a command line."""
    parser = _parser(description)
    options, arguments = parser.parse_known_args(words)
    setups = _chosen_setups(options, arguments)
    if options.suite:
        tiers = up_to(options.suite)
    elif options.setup or _selects_tests(arguments):
        tiers = up_to(RELEASE if setups[0].tier == RELEASE else CI)
    else:
        tiers = (QUICK,)
    if options.skip_earlier:
        tiers = tiers[-1:]

    plan = Plan(tiers, setups, tuple(arguments), options.resume)
    if plan.resumes and not plan.is_whole_release:
        parser.error(f"--resume continues a run of --suite {RELEASE} without a selection")
    return plan


def pytest_arguments(setup: Setup, tiers: Sequence[str], arguments: Sequence[str], cores: int) -> list[str]:
    """The setup's arguments, followed by the user's, which therefore take precedence."""
    paths = _test_paths(arguments)
    words = [
        "-q",
        f"--numprocesses={_workers(setup, arguments, cores)}",
        "--dist=loadfile",
        "--no-loadscope-reorder",
        f"--setup={setup.name}",
        f"--tiers={','.join(setup.repeated_tiers or tiers)}",
        *setup.options,
    ]
    if not paths:
        for pattern in (*setup.owns, *setup.repeats):
            words += sorted(str(path.relative_to(ROOT)) for path in ROOT.glob(pattern))
    return [*words, *arguments]


def _workers(setup: Setup, arguments: Sequence[str], cores: int) -> int:
    paths = _test_paths(arguments)
    is_one_file = len(paths) == 1 and paths[0].endswith(".py")
    if setup.is_parallel and not is_one_file and _NEEDING_TERMINAL.isdisjoint(arguments):
        # Tests also wait for timers and the disk. The extra worker uses that time.
        return min(cores + 1, WORKERS_MAX)
    if "--record-durations" in arguments:
        return 1
    return 0


def _chosen_setups(options: argparse.Namespace, arguments: Sequence[str]) -> tuple[Setup, ...]:
    if options.setup:
        return (SETUPS[options.setup],)
    if paths := _test_paths(arguments):
        owners = {owner_of(path) for path in paths} - {PLAIN}
        if len(owners) > 1:
            names = ", ".join(sorted(owner.name for owner in owners))
            sys.exit(f"These tests need different setups ({names}). Run the tests of each separately.")
        return tuple(owners) or (PLAIN,)
    if options.suite:
        return tuple(setup for setup in SETUPS.values() if setup.tier in up_to(options.suite))
    return (PLAIN,)


def _parser(description: str) -> argparse.ArgumentParser:
    lines = [f"  {setup.name:<14}{setup.tier:<9}{setup.summary}" for setup in SETUPS.values()]
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        description=description,
        epilog="\n".join(["names for --with, and the first tier that includes each:", *lines]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("--suite", choices=TIERS, metavar="TIER", help=f"one of {', '.join(TIERS)}")
    add("--with", dest="setup", choices=SETUPS, metavar="NAME", help="run only the tests that need this program")
    add("--skip-earlier", action="store_true", help="leave out the tests of the earlier tiers")
    add("--resume", action="store_true", help="leave out what passed in the last run of the release tier")
    return parser


def _selects_tests(arguments: Sequence[str]) -> bool:
    return bool(_test_paths(arguments)) or any(argument.startswith(_FILTERS) for argument in arguments)


def _test_paths(arguments: Sequence[str]) -> list[str]:
    """The files and folders that the arguments select, relative to the checkout."""
    paths = set()
    for previous, argument in zip(["", *arguments], arguments, strict=False):
        if argument.startswith("-") or previous in ("-k", "-m", "--ignore", "--deselect"):
            continue
        path = (ROOT / argument.partition("::")[0]).resolve()
        if path == ROOT or path.is_relative_to(ROOT / "tests") or path.suffix == ".py":
            paths.add(os.path.relpath(path, ROOT))
    return sorted(paths)


def _run_each_setup(plan: Plan) -> str | None:
    """Run every setup, also after a failure. Returns an error message if any failed."""
    if plan.is_whole_release and not plan.resumes:
        shutil.rmtree(PROGRESS, ignore_errors=True)
    failed = []
    codes = set()
    for setup in plan.setups:
        words = ["--suite", plan.tiers[-1], "--with", setup.name]
        if len(plan.tiers) == 1:
            words.append("--skip-earlier")
        print(f"=== scripts/test {shlex.join(words)}", flush=True)
        if plan.is_whole_release:
            words.append(f"--progress={PROGRESS / setup.name}")
        started = time.monotonic()
        try:
            code = subprocess.call([sys.executable, "scripts/test", *words, *plan.arguments])
        except KeyboardInterrupt:
            return _advice(plan, "Interrupted.")
        print(f"=== {setup.name}: {time.monotonic() - started:.0f} s", flush=True)
        codes.add(code)
        # A filter, or an earlier run, may leave a setup without tests.
        if code not in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED):
            failed.append(setup.name)
    if failed:
        return _advice(plan, f"These failed or could not start: {', '.join(failed)}. Repeat one with --with NAME.")
    if pytest.ExitCode.OK not in codes and not plan.resumes:
        return "No test was selected."
    return None


def _advice(plan: Plan, message: str) -> str:
    if plan.is_whole_release:
        return f"{message} To run only the tests that have not passed, add --resume."
    return message
