"""Builds the examples in `docs/internals/extending.md` in a copy of the package, and runs their commands."""

import csv
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/internals/extending.md"
FILES_MAX = 9
"""The most files below `node/` that a new capability may add or change."""
FAMILY_FILES_MAX = 5
"""The same for a new model family."""
USE = """
import asyncio, json, sys
from node.testing.cluster import Cluster

async def lepton(folder, *words):
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "node.cli", "--dir", folder, *words, stdout=asyncio.subprocess.PIPE
    )
    output, _ = await process.communicate()
    assert process.returncode == 0
    return json.loads(output)

async def main():
    async with Cluster(["ada"], network="memory") as cluster:
        member = cluster["ada"]
        async with member.serving():
            await lepton(str(member.folder.root), "notice", "post", "halt", "We halt on Sunday.", "--yes", "--json")
            listed = await lepton(str(member.folder.root), "notice", "list", "--json")
            print(json.dumps([listed, member.up.backend.status()["notices"]]))

asyncio.run(main())
"""


USE_FAMILY = """
import asyncio, json, shutil, sys
from contextlib import AsyncExitStack, redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from node.api import Member
from node.cli.main import main
from node.testing.cluster import Cluster

printed = {}

def run(folder, line, job):
    sys.argv = ["lepton", "--dir", str(folder), *line.replace("JOB", job).split()]
    with redirect_stdout(StringIO()) as output, redirect_stderr(StringIO()) as errors:
        try:
            main()
        except SystemExit as ended:
            printed[line] = [ended.code or 0, output.getvalue(), errors.getvalue()]

async def start(cluster):
    async with Member(cluster["ada"].folder.root) as client:
        outcome = await client.jobs.propose(Path("mean.toml"), rounds=2)
    await cluster.until_height(outcome.height)
    for member in cluster.running:
        async with Member(member.folder.root) as client:
            data = Path(shutil.copy(f"{member.org}.csv", member.folder.root))
            # A test gives bob twice the costs of ada, who drafts the job.
            await client.jobs.approve(outcome.id, data, accept=["out-of-range:cost"])
    return outcome.id

async def use(lines):
    async with Cluster(["ada", "bob"], network="memory") as cluster, AsyncExitStack() as stack:
        for member in cluster.running:
            await stack.enter_async_context(member.serving())
        job = ""
        for line in lines:
            if "JOB" in line and not job:
                job = await start(cluster)
            await asyncio.to_thread(run, cluster["ada"].folder.root, line, job)

asyncio.run(use(sys.argv[1:]))
print(json.dumps(printed))
"""


USE_KIND = """
import asyncio, json, os, sys
sys.path.append(sys.argv[1])
from node.api import Member
from node.api.remote import RemoteMember
from node.ledger.contracts.inspections import Answer, Terms
from node.testing.cluster import Cluster
from tests.members.test_inbox import every_inbox
from tests.members.test_two_approvers import events
from tests.members.test_web import dashboard
from tests.tools.remote_user import token_of
from tests.tools.sharing import say

async def main():
    os.environ["XDG_CONFIG_HOME"] = os.getcwd()
    async with (
        Cluster(2, network="memory", settings={"approvals": {"people": 2}}) as cluster,
        dashboard(cluster) as (m1, login, browser),
        Member(m1.folder.root) as local,
        RemoteMember(login.address, token=(token := token_of(m1, "ben", "approver"))) as ben,
    ):
        async def states():
            return [permit["state"] for permit in await local.permits.list(all=True) if permit["kind"] == "inspection"]

        def has_ended():
            return cluster["m2"].up.store.state.get(f"inspections/ended/{id_.hex()}".encode()) is not None

        id_ = await say(cluster, "m2", "inspections", "ask", Terms("m2", "m1"))
        seen = {"id": id_.hex(), **await every_inbox(m1, login, browser, token)}
        await local.submit("inspections", "allow", Answer(id_))
        seen["first"] = [await states(), [entry["title"] for entry in await local.inbox()]]
        await ben.approvals.confirm(id_.hex())
        seen["second"] = [await states(), await local.inbox(), has_ended()]
        await local.permits.stop(id_.hex())
        await cluster.until(has_ended)
        seen["stopped"] = [await states(), await local.inbox(), has_ended()]
        seen["audited"] = [events(m1, f"inspection-{end}")[0]["fields"]["inspection"] for end in ("allowed", "ended")]
        return seen

print(json.dumps(asyncio.run(main())))
"""


def blocks(text: str, language: str) -> list[str]:
    """The code blocks of a Markdown text."""
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def build(root: Path, heading: str, added: dict[str, str]) -> set[str]:
    """Copy `node/`, add files, and do what a section of the page says. Returns the files that were touched."""
    shutil.copytree(ROOT / "node", root / "node", ignore=shutil.ignore_patterns("__pycache__"))
    section = (ROOT / PAGE).read_text().split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    touched = added | {code.partition("\n")[0].removeprefix("# "): code for code in blocks(section, "python")}
    for path, code in touched.items():
        assert not (root / path).exists()
        (root / path).write_text(code)
    (diff,) = blocks(section, "diff")
    for change in diff.split("--- ")[1:]:
        path, *lines = change.splitlines()
        text, at = (root / path).read_text(), 0
        for line in lines:
            if line.startswith("+"):
                text = f"{text[:at]}{line[1:]}\n{text[at:]}"
                at += len(line)
                continue
            assert text.count(f"\n{line[1:]}\n") == 1, f"{path} has one line {line[1:]!r}"
            at = text.index(f"\n{line[1:]}\n") + 1
            if line.startswith("-"):
                text = text[:at] + text[at + len(line) :]
            else:
                at += len(line)
        (root / path).write_text(text)
        touched[path] = text
    return set(touched)


def run_in(root: Path, script: str, *arguments: str) -> str:
    """Run a script with the package in `root`, and return the last line that it prints."""
    done = subprocess.run(
        [sys.executable, "-c", script, *arguments],
        cwd=root,
        env={**os.environ, "PYTHONPATH": str(root), "COLUMNS": "200"},
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()[-1]


@pytest.mark.tier("release")
def test_a_contract_with_all_that_belongs_to_it_takes_few_files_and_works(tmp_path: Path) -> None:
    contract = blocks((ROOT / "node/ledger/contracts/README.md").read_text(), "python")[0]
    touched = build(tmp_path, "Example: a new capability", {"node/ledger/contracts/notices.py": contract})

    printed = run_in(tmp_path, USE)

    assert len(touched) <= FILES_MAX
    assert printed == '[[{"owner": "ada", "text": "We halt on Sunday."}], 1]'


@pytest.mark.tier("ci")
def test_new_permit_kind_appears_in_every_inbox_and_its_stop_reaches_the_ledger(tmp_path: Path) -> None:
    touched = build(tmp_path, "Adding a kind of permit", {})

    seen = json.loads(run_in(tmp_path, USE_KIND, str(ROOT)))

    assert {path for path in touched if not path.startswith("node/ledger/")} == {
        "node/app/consent/kinds/inspection.py",
        "node/app/consent/kinds/registry.py",
        "node/core/permits/entries.py",
    }
    for reader in ("status", "remote status", "member.waiting", "dashboard"):
        assert "m2 asks to inspect your site" in seen[reader], reader
    assert seen["notifications"] == ["An inspection waits for your decision"]
    assert seen["metrics"] == {"inspection": 1}
    assert seen["first"] == [[], ["A decision waits for a second approver"]]
    assert seen["second"] == [["active"], [], False]
    assert seen["stopped"] == [["stopped"], [], True]
    assert seen["audited"] == [seen["id"], seen["id"]]


@pytest.mark.tier("release")
def test_a_new_model_family_takes_few_files_and_is_drafted_trained_shown_and_applied(tmp_path: Path) -> None:
    touched = build(tmp_path, "Adding a model family", {})
    # The members' means are 0.1 and 0.9, and the pooled mean is 0.58.
    for org, count, tenths in (("ada", 400, 1), ("bob", 600, 9)):
        rows = "".join(f"{row % 37},{row % 101},{int(row % 10 < tenths)}\n" for row in range(count))
        (tmp_path / f"{org}.csv").write_text(f"dose,age,ill\n{rows}")
    working = [
        "job new ada.csv --label ill --model mean --out mean.toml",
        "job check mean.toml --data ada.csv",
        "job watch JOB",
        "job show JOB --verbose",
        "model show JOB",
        "model evaluate JOB",
        "model predict JOB --data bob.csv --out predicted.csv",
    ]
    rejected = {
        "job new ada.csv --label ill --model mean --epsilon 4 --out private.toml": "cannot be differentially private",
        "model finetune JOB": "cannot be fine-tuned",
        "model export JOB --out model.onnx": "cannot be exported to ONNX",
    }

    printed = json.loads(run_in(tmp_path, USE_FAMILY, *working, *rejected))

    assert len(touched) <= FAMILY_FILES_MAX
    assert {line: printed[line] for line in working if printed[line][0]} == {}
    assert tomllib.loads((tmp_path / "mean.toml").read_text())["recipe"]["model"] == {"kind": "mean"}
    assert 'kind = "mean"' in printed["job show JOB --verbose"][1]
    assert '"kind": "mean"' in printed["model show JOB"][1]
    predicted = [
        float(row["ill_probability"]) for row in csv.DictReader(io.StringIO((tmp_path / "predicted.csv").read_text()))
    ]
    # Each member holds out a random fifth of its rows.
    assert predicted == [pytest.approx(0.58, abs=0.04)] * 600
    for line, reason in rejected.items():
        code, _, errors = printed[line]
        assert (code, reason in errors) == (1, True), errors


@pytest.mark.tier("release")
def test_the_new_family_predicts_a_large_numeric_label_despite_clipping(tmp_path: Path) -> None:
    build(tmp_path, "Adding a model family", {})
    for org, count, base in (("ada", 400, 1000), ("bob", 600, 2000)):
        rows = "".join(f"{row % 37},{base + row % 101 - 50}\n" for row in range(count))
        (tmp_path / f"{org}.csv").write_text(f"dose,cost\n{rows}")

    draft = "job new ada.csv --label cost --model mean --out mean.toml"
    printed = run_in(tmp_path, USE_FAMILY, draft, "job watch JOB", "model predict JOB --data bob.csv --out cost.csv")

    assert (tmp_path / "cost.csv").exists(), printed
    assert float((tmp_path / "cost.csv").read_text().split()[1].split(",")[-1]) == pytest.approx(1600, abs=40)
