"""Runs Lepton as the small client on a Windows laptop would, as far as another system can."""

import asyncio
import os
import re
from dataclasses import dataclass
from pathlib import Path

LIKE_WINDOWS = """
import os, signal, sys
sys.modules.update(dict.fromkeys(("fcntl", "grp", "pwd", "resource", "termios")))
for module, names in (
    (os, "O_CLOEXEC O_DIRECTORY O_NOFOLLOW O_NONBLOCK fchmod fork geteuid getuid killpg pread register_at_fork"),
    (signal, "SIGALRM SIGHUP SIGKILL"),
):
    for name in names.split():
        delattr(module, name)
"""
"""Code that removes what Python lacks on Windows."""
_COMMAND = "from node.cli import main; main()"
_NOT_UTF8 = {"LC_ALL": "C", "PYTHONCOERCECLOCALE": "0", "PYTHONUTF8": "0", "PYTHONIOENCODING": "cp1252"}
"""As on Windows, neither the console nor the default encoding of files is UTF-8."""


@dataclass(frozen=True)
class Laptop:
    """An interpreter, and the packages to hide from it."""

    python: Path | str
    hidden: tuple[str, ...] = ()

    async def lepton(self, *words, **options):
        return await self.run(_COMMAND, *words, **options)

    async def run(self, code, *words, stdin="", fails=False, **variables):
        """Returns the output, followed by the notes and errors."""
        code = f"{LIKE_WINDOWS}sys.modules.update(dict.fromkeys({self.hidden!r}))\n{code}"
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
        environment = os.environ | _NOT_UTF8 | variables
        process = await asyncio.create_subprocess_exec(
            self.python, "-P", "-c", code, *map(str, words), env=environment, **pipes
        )
        output = b"".join(await process.communicate(stdin.encode())).decode("cp1252")
        assert (process.returncode, "Traceback" in output) == (int(fails), False), output
        return output


def write_patients(path):
    """A table whose wards have names outside of cp1252."""
    rows = (f"{20 + at % 60},{('内科', 'хирургия')[at % 2]},{int(at % 7 < 3)}" for at in range(240))
    path.write_text("\n".join(["age,ward,disease", *rows]) + "\n", "utf-8")
    return path


def fill_in(study):
    """Complete a draft from the catalog of `write_patients`, and save it as Notepad can."""
    text = study.read_text("utf-8").replace('"FILL IN"', '["内科", "хирургия"]')
    head, _, tail = text.rpartition("resolution = 1")
    text = head.replace("resolution = 1", "resolution = 1\ncuts = [40, 60]") + "levels = [0, 1]" + tail
    study.write_text(text, "utf-8-sig", newline="\r\n")


def proposed_id(output):
    return re.search(r"transaction ([0-9a-f]{64})", output)[1]
