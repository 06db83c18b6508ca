"""Builds the example in `docs/internals/extending.md` in a copy of the package, and runs its commands."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/internals/extending.md"
FILES_MAX = 9
"""The most files below `node/` that a new capability may add or change."""
USE = """
import asyncio, json, sys
from node.operator import OperatorServer
from node.testing.cluster import Cluster

async def lepton(folder, *words):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "node.cli", "--dir", folder, *words, stdout=asyncio.subprocess.PIPE
    )
    output, _ = await process.communicate()
    assert process.returncode == 0
    return json.loads(output)

async def main():
    async with Cluster(["ada"], network="memory") as cluster:
        member = cluster["ada"]
        (member.folder.settings).write_text(f'org = "ada"\\nlisten = "{member.listen}"\\n')
        server = OperatorServer(member.up.backend, member.folder.root)
        await server.start()
        await lepton(str(member.folder.root), "notice", "post", "halt", "We halt on Sunday.", "--yes", "--json")
        listed = await lepton(str(member.folder.root), "notice", "list", "--json")
        print(json.dumps([listed, member.up.backend.status()["notices"]]))
        await server.close()

asyncio.run(main())
"""


def blocks(path: str, language: str) -> list[str]:
    """The code blocks of a page."""
    return re.findall(rf"^```{language}\n(.*?)^```$", (ROOT / path).read_text(), re.DOTALL | re.MULTILINE)


def build(root: Path) -> set[str]:
    """Copy `node/` and do what the page says. Returns the files that were touched."""
    shutil.copytree(ROOT / "node", root / "node", ignore=shutil.ignore_patterns("__pycache__"))
    touched = {"node/ledger/contracts/notices.py": blocks("node/ledger/contracts/README.md", "python")[0]}
    for code in blocks(PAGE, "python"):
        touched[code.partition("\n")[0].removeprefix("# ")] = code
    for path, code in touched.items():
        assert not (root / path).exists()
        (root / path).write_text(code)
    (diff,) = blocks(PAGE, "diff")
    for change in diff.split("--- ")[1:]:
        path, *lines = change.splitlines()
        text, at = (root / path).read_text(), 0
        for line in lines:
            if line.startswith("+"):
                text = f"{text[:at]}{line[1:]}\n{text[at:]}"
                at += len(line)
            else:
                assert text.count(f"\n{line[1:]}\n") == 1, f"{path} has one line {line[1:]!r}"
                at = text.index(f"\n{line[1:]}\n") + len(line) + 1
        (root / path).write_text(text)
        touched[path] = text
    return set(touched)


@pytest.mark.slow
def test_a_contract_with_all_that_belongs_to_it_takes_few_files_and_works(tmp_path: Path) -> None:
    touched = build(tmp_path)

    done = subprocess.run(
        [sys.executable, "-c", USE],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(tmp_path)},
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )

    assert len(touched) <= FILES_MAX
    assert done.returncode == 0, done.stderr
    assert done.stdout.splitlines()[-1] == '[[{"owner": "ada", "text": "We halt on Sunday."}], 1]'
