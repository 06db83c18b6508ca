"""The command line of `scripts/test`."""

import argparse
import compileall
import os
import shlex
import subprocess
import sys
from collections.abc import Sequence
from typing import NoReturn

from node.base.machine import usable_cores
from tests.tools import ROOT
from tests.tools.suites.table import ORDINARY, SUITES, UNIT_FOLDERS, Suite, owner_of

RELEASE = "release"
WORKERS_MAX = 16
"""Each worker collects all tests and has its own fork server, and the longest file limits the gain."""
_SELECTING = ("-k", "-m", "--long", "--lf", "--last-failed")
_NEEDING_TERMINAL = {"-s", "--pdb", "--trace"}


def main(description: str) -> NoReturn:
    """Replace this process with pytest, or run all suites."""
    os.chdir(ROOT)
    options, arguments = _parser(description).parse_known_args()
    if options.quick:
        arguments = ["-m", "not slow", *UNIT_FOLDERS, *arguments]
    if options.suite == RELEASE:
        sys.exit(_run_all(arguments))
    suite = SUITES.get(options.suite) or implied_suite(arguments)
    try:
        command = suite.prepare()
    except subprocess.CalledProcessError as error:
        sys.exit(f"{shlex.join(map(str, error.cmd))} failed; see above. Correct the cause, then run this again.")
    # Tests start hundreds of processes. If Python is told to keep no bytecode, each would compile the sources anew.
    for folder in ("lepton", "node", "tests/tools"):
        compileall.compile_dir(folder, quiet=2)
    os.execvp(command[0], [*command, *pytest_arguments(suite, arguments, usable_cores())])


def implied_suite(arguments: Sequence[str]) -> Suite:
    """The suite for a command line that names none."""
    if not _selects_tests(arguments):
        return SUITES["default"]
    owners = {owner for path in _test_paths(arguments) if (owner := owner_of(path))}
    if len(owners) > 1:
        names = ", ".join(sorted(owner.name for owner in owners))
        sys.exit(f"These tests belong to different suites ({names}). Run each suite's tests separately.")
    return owners.pop() if owners else ORDINARY


def pytest_arguments(suite: Suite, arguments: Sequence[str], cores: int) -> list[str]:
    """The suite's arguments, followed by the user's, which therefore take precedence."""
    paths = _test_paths(arguments)
    is_one_file = len(paths) == 1 and paths[0].endswith(".py")
    workers = 0
    if suite.is_parallel and not is_one_file and _NEEDING_TERMINAL.isdisjoint(arguments):
        # Tests also wait for timers and the disk. The extra worker uses that time.
        workers = min(cores + 1, WORKERS_MAX)
    words = ["-q", f"--numprocesses={workers}", "--dist=loadfile", "--no-loadscope-reorder", *suite.options]
    if not _selects_tests(arguments):
        words.append(f"--durations-of={suite.name}")
    if not paths:
        for pattern in (*suite.owns, *suite.shares):
            words += sorted(str(path.relative_to(ROOT)) for path in ROOT.glob(pattern))
    return [*words, *arguments]


def _parser(description: str) -> argparse.ArgumentParser:
    summaries = {suite.name: suite.summary for suite in SUITES.values()}
    summaries[RELEASE] = "all of the above, one after the other"
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        description=description,
        epilog="suites:\n" + "\n".join(f"  {name:<19}{summary}" for name, summary in summaries.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
        allow_abbrev=False,
    )
    selection = parser.add_mutually_exclusive_group()
    selection.add_argument("--suite", choices=summaries, metavar="NAME", help="run this suite")
    selection.add_argument("--quick", action="store_true", help="run the unit tests that are not marked slow")
    return parser


def _selects_tests(arguments: Sequence[str]) -> bool:
    return bool(_test_paths(arguments)) or any(argument.startswith(_SELECTING) for argument in arguments)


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


def _run_all(arguments: Sequence[str]) -> str | None:
    """Run every suite, also after a failure. Returns an error message if any failed."""
    failed = []
    for name in SUITES:
        print(f"=== scripts/test --suite {name}", flush=True)
        if subprocess.call([sys.executable, "scripts/test", "--suite", name, *arguments]) != 0:
            failed.append(name)
    if failed:
        return f"These suites failed or could not start: {', '.join(failed)}. Repeat one with --suite NAME."
    return None
