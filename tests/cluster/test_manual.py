"""The manual's examples do what it says: its blocks are typed as they stand, page by page.

A block of shell that is marked `run` (```` ```sh run ````) is typed line by line; a block that names a file
(```` ```toml file=heart.toml ````) is written first. `lepton … run` goes on in the background. A comment `# id 3f9a`
says which id the manual has for the transaction that the line made; further lines get the real one.
"""

import asyncio
import contextlib
import os
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from node.local.plan import member_names, partition_rows, read_scenario, write_job
from node.local.study import start_study
from node.programs.sandbox import why_not

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.usefixtures("forked_tasks")]

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^```(\w+) (run|file=(\S+))\n(.*?)^```$", re.MULTILINE | re.DOTALL)
STARTS = re.compile(r"lepton --dir (\S+) run$")
NAMED = re.compile(r"#.*\bid ([0-9a-f]{4})\b")
MOTION = re.compile(r"network support ([0-9a-f]{12,64})")
MADE = re.compile(r"transaction ([0-9a-f]{12,64})")
SHOWN_DIGITS = 12
"""Of an id: enough for every command, and the beginning of the folder of a job's models."""
PRACTISED = (
    "data",
    "access-rules",
    "training",
    "evaluation",
    "model-cards",
    "statistics",
    "privacy",
    "python",
    "programs",
    "tasks",
    "private-studies",
    "settings",
    "members",
    "operations",
)
"""In the order in which one page may go on where another ended."""
ORGS = ("budapest", "cleveland", "long_beach", "zurich_basel")


class Reader:
    """Somebody who types what a page shows, in one folder."""

    def __init__(self, site) -> None:
        self._site = site
        self._ids: dict[str, str] = {}
        self._started: list[str] = []

    def type_page(self, page: Path) -> int:
        """All marked blocks; how many lines were typed."""
        typed = 0
        for _, _, file, text in BLOCK.findall(page.read_text()):
            if file:
                (self._site.root / file).write_text(text)
                continue
            for line in filter(None, text.replace("\\\n", " ").splitlines()):
                self._type(line)
                typed += 1
        return typed

    async def _until_linked(self) -> None:
        await asyncio.gather(*map(self._site.linked, self._started))
        self._started.clear()

    def _type(self, line: str) -> None:
        words, _, _ = line.partition("#")
        if started := STARTS.match(words.strip()):
            self._site.launch(started[1])
            self._started.append(started[1])
            return
        if self._started:
            # A person waits until a daemon says that it is linked.
            asyncio.run(self._until_linked())
        for shown, real in self._ids.items():
            words = re.sub(rf"\b{shown}\b", real, words)
        code, said = self._done(words)
        assert code == 0, f"{line}\n{said}"
        if named := NAMED.search(line):
            made = MOTION.findall(said) or MADE.findall(said)
            assert made, f"{line} names an id and made no transaction: {said}"
            self._ids[named[1]] = made[-1][:SHOWN_DIGITS]

    def _done(self, words: str) -> tuple[int, str]:
        """Exit code and output. `lepton` runs in this process, which saves most of its time; the rest in a shell."""
        if words.startswith("lepton ") and "$(" not in words:
            with contextlib.chdir(self._site.root):
                done = CliRunner().invoke(lepton, shlex.split(words)[1:])
            return done.exit_code, f"{done.output}{done.exception or ''}"
        command = ["bash", "-c", words]
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        shell = subprocess.run(
            command,
            cwd=self._site.root,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            env={**os.environ, "PATH": path},
        )
        return shell.returncode, shell.stdout + shell.stderr


def test_three_organisations_found_a_network_as_the_manual_says(tmp_path, tools):
    site = tools.Site(tmp_path, ("east", "north", "west", "witness"))
    try:
        assert Reader(site).type_page(ROOT / "docs" / "founding.md") >= 15
        statuses = asyncio.run(site.statuses())
    finally:
        site.stop()

    assert {len(status["peers"]) for status in statuses.values()} == {3}
    tools.assert_clean(site.logs())


def test_the_practice_network_does_what_the_other_pages_type_on_it(tmp_path, tools):
    site = tools.Site(tmp_path, ORGS)
    scenario, _ = write_job(read_scenario("heart"), tmp_path, seed=0)
    shares = partition_rows(scenario, member_names(scenario, None), tmp_path, seed=0)
    reader = Reader(site)
    try:
        site.found(scenario.name)
        if why_not() is not None:
            # As the manual tells those who have no bubblewrap.
            with (site.folder("cleveland") / "node.toml").open("a") as settings:
                settings.write("\n[learning]\nunconfined = true\n")
        asyncio.run(site.start())
        asyncio.run(start_study(site, scenario, shares))
        typed = {page: reader.type_page(ROOT / "docs" / f"{page}.md") for page in PRACTISED}
    finally:
        site.stop()

    assert min(typed.values()) >= 2, typed
    tools.assert_clean(site.logs())
