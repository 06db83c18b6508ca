"""Types the examples of a page as they stand.

- A block that names a file (```` ```toml file=heart.toml ````) is written.
- ```` ```sh run ```` is typed line by line. A comment `# id 3f9a` says which id the page has for the transaction that
  the line made; further lines get the real one.
- ```` ```console run ```` has commands after `$ `, each followed by its output, which `transcript` compares.

`lepton … run` and `lepton … --run` go on in the background.
"""

import asyncio
import os
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

from node.app.admin.daemon_status import daemon_info
from node.edge.rpc.shapes import Status
from tests.tools.heights import admitted_statuses, running_statuses, until_caught_up
from tests.tools.manual.transcript import Transcript

BLOCK = re.compile(r"^```(\w+) (?:run|file=(\S+))\n(.*?)^```$", re.MULTILINE | re.DOTALL)
STARTS = re.compile(r"lepton --dir (\S+) run(?: > \S+ 2>&1 &)?$")
CONTINUES = re.compile(r"(lepton --dir (\S+) .* --run) > (\S+) 2>&1 &$")
LOOP = re.compile(r"for (\w+) in ([^;]+); do (lepton [^;]+?);? done$")
NAMED = re.compile(r"#.*\bid ([0-9a-f]{4})\b")
MOTION = re.compile(r"network support ([0-9a-f]{12,64})")
MADE = re.compile(r"transaction ([0-9a-f]{12,64})")
SHOWN_DIGITS = 12
"""Of an id: enough for every command, and the beginning of the folder of a job's models."""
WAIT_S_MAX = 300


class Reader:
    """Somebody who types what a page shows, in the folder of `site`."""

    def __init__(self, site, transcript: Transcript | None = None, command_s_max: float = WAIT_S_MAX) -> None:
        self._site = site
        self._transcript = transcript or Transcript()
        self._command_s_max = command_s_max
        self._ids: dict[str, str] = {}
        self._started: list[str] = []
        self.outputs: list[tuple[str, str]] = []
        """Each command that has ended, with its output."""

    def type_page(self, page: Path) -> int:
        """All marked blocks; how many commands were typed."""
        typed = 0
        for language, file, text in BLOCK.findall(page.read_text()):
            if file:
                (self._site.root / file).write_text(text)
                continue
            text = text.replace("\\\n", " ")
            is_console = language == "console"
            for command in filter(
                None, re.split(r"^\$ ", text, flags=re.MULTILINE) if is_console else text.splitlines()
            ):
                (self._compare if is_console else self._type)(command)
                typed += 1
        return typed

    def _type(self, line: str) -> None:
        words, _, _ = line.partition("#")
        for shown, real in self._ids.items():
            words = re.sub(rf"\b{shown}\b", real, words)
        asyncio.run(until_caught_up(self._folders()))
        output = self._run(words.strip())
        if named := NAMED.search(line):
            made = MOTION.findall(output) or MADE.findall(output)
            assert made, f"{line} names an id and made no transaction: {output}"
            self._ids[named[1]] = made[-1][:SHOWN_DIGITS]

    def _compare(self, entry: str) -> None:
        line, _, shown = entry.partition("\n")
        output = ""
        for command in self._unrolled(self._transcript.with_real_ids(line)):
            asyncio.run(self._until_settled())
            output += self._run(command)
        difference = self._transcript.first_difference(shown, output)
        assert difference is None, f"$ {line}\ndiffers at: {difference}\nIts output is:\n{output}"

    def _unrolled(self, line: str) -> list[str]:
        """The commands of a loop, so that each can be forked."""
        if (loop := LOOP.match(line)) is None:
            return [line]
        return [loop[3].replace(f"${loop[1]}", word) for word in self._run(f"echo {loop[2]}").split()]

    def _run(self, command: str) -> str:
        """The output on both streams. A plain `lepton` command needs no shell, so the tests' launcher forks it."""
        if started := STARTS.match(command):
            self._site.launch(started[1])
            self._started.append(started[1])
            return ""
        asyncio.run(self._until_linked())
        if continuing := CONTINUES.match(command):
            self._continue_as_daemon(*continuing.groups())
            return ""
        is_plain = command.startswith("lepton ") and not re.search(r"\$\(| > ", command)
        done = subprocess.run(
            [sys.executable, "-P", "-m", "node.cli", *shlex.split(command)[1:]]
            if is_plain
            else ["bash", "-c", command],
            cwd=self._site.root,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=self._command_s_max,
            check=False,
            env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        )
        assert done.returncode == 0, f"{command}\n{done.stdout}"
        self.outputs.append((command, done.stdout))
        return done.stdout

    def _continue_as_daemon(self, command: str, org: str, log: str) -> None:
        """Start a command with `--run`, and wait until it answers as the daemon."""
        expanded = subprocess.check_output(["bash", "-c", rf"printf '%s\n' {command}"], cwd=self._site.root, text=True)
        self._site.launch_command(org, expanded.splitlines()[1:], self._site.root / log)
        wait_s = time.monotonic() + WAIT_S_MAX
        while not asyncio.run(running_statuses([self._site.folder(org)])):
            assert self._site.pid(org) is not None, f"{command}\n{(self._site.root / log).read_text()}"
            assert time.monotonic() < wait_s, f"{command} has not started"
            time.sleep(0.05)

    async def _until_linked(self) -> None:
        """A person waits until a daemon says that it is linked."""
        await asyncio.gather(*map(self._site.linked, self._started))
        self._started.clear()

    async def _until_settled(self) -> None:
        """A person types slowly enough for each running daemon to become a member, and to get the last block."""
        await self._until_linked()
        folders = self._folders()
        async with asyncio.timeout(WAIT_S_MAX):
            while not _are_all_members(await admitted_statuses(folders)):  # noqa: ASYNC110 daemons give no event
                await asyncio.sleep(0.05)
        await until_caught_up(folders)

    def _folders(self) -> list[Path]:
        """The members' folders, including those of a practice network."""
        root = self._site.root
        return [settings.parent for settings in (*root.glob("*/node.toml"), *root.glob("*/*/node.toml"))]


def _are_all_members(statuses: list[Status]) -> bool:
    """Whether each of these daemons has reached all of them, and counts them as members."""
    for status in statuses:
        daemon = daemon_info(dict(status))
        reached = {peer.org for peer in daemon.peers if peer.connected} | {status["org"]}
        members = daemon.agreement.members if daemon.agreement else ()
        if len(reached & set(members)) != len(statuses):
            return False
    return True
