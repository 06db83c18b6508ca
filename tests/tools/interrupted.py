"""Kills a command before each of its changes to files: `python -m tests.tools.interrupted FOLDER WORD...`.

Run N works in a copy of FOLDER named `FOLDER-N`. The last run completes.
"""

import os
import shutil
import sys
from itertools import count

import node.api.membership.refounding  # noqa: F401 imported once instead of in every run
from node.cli.main import lepton

KILLED = 9
CHANGES = ("os.rename", "os.mkdir", "os.remove", "os.rmdir")


def run(folder: str, words: list[str], changes: int) -> None:
    remaining = count(changes, -1)

    def kill(event: str, arguments: object) -> None:
        if event in CHANGES and next(remaining) == 0:
            os._exit(KILLED)

    os.chdir(folder)
    sys.addaudithook(kill)
    lepton(words, standalone_mode=False)
    os._exit(0)


def main(folder: str, *words: str) -> int:
    for number in count():
        copy = shutil.copytree(folder, f"{folder}-{number}")
        if (pid := os.fork()) == 0:
            run(copy, list(words), number)
        if (code := os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])) != KILLED:
            break
    return code


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
