"""`lepton task run` on a real member: what it says before it shares files, and how it reports failures."""

import asyncio
import json

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton

pytestmark = pytest.mark.usefixtures("forked_tasks")

PROGRAM = """
def run(item, data, config):
    if item == "bad":
        raise ValueError("this item is bad")
    return item

def combine(results, config):
    return 1 / min(results)
"""


def test_shared_files_are_announced_and_failures_give_an_exit_code(tmp_path, tools):
    site = tools.Site(tmp_path, ["ada", "bob"])
    site.found("tasks")
    for org in ("ada", "bob"):
        settings = site.folder(org) / "node.toml"
        settings.write_text(settings.read_text() + "\n[learning]\nunconfined = true\n")
    (tmp_path / "mine.py").write_text(PROGRAM)
    (tmp_path / "rows.csv").write_text("age\n61\n")
    (tmp_path / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')

    def command(*words, org="ada", answer=None):
        return CliRunner().invoke(lepton, ["--dir", str(site.folder(org)), *map(str, words)], input=answer)

    def run(split, *options, answer=None):
        (tmp_path / "task.toml").write_text(
            f'program = "mine.py"\nfiles = ["rows.csv"]\nlenders = ["bob"]\nsplit = {split}\n'
        )
        return command("task", "run", tmp_path / "task.toml", *options, answer=answer)

    try:
        asyncio.run(site.start())
        command("resource", "offer", "--accept=offer-without-sandbox", tmp_path / "offer.toml", org="bob")
        tools.wait_for(lambda: "bob" in command("resource", "list").stdout, "bob's offer")
        declined, unanswered = run([2], answer="n\n"), run([2])
        untouched = command("task", "list", "--json").stdout, list(site.folder("ada").glob("tasks/inputs/*"))
        agreed, unasked = run([2], answer="y\n"), run([2], "--yes")
        partial, uncombined = run('[4, "bad"]', "--json", "--yes"), run([0], "--yes")
        result = json.loads(partial.stdout)
        shown, listed = command("task", "show", result["task"]).stdout, command("task", "list").stdout
    finally:
        site.stop()

    assert (declined.exit_code, unanswered.exit_code) == (1, 1)
    assert (json.loads(untouched[0]), untouched[1]) == ([], [])
    assert [(one.exit_code, "Share these files?" in one.stdout) for one in (agreed, unasked)] == [(0, True), (0, False)]
    for one in (declined, unasked, partial):
        assert "These files will be shared with bob:" in one.stderr
        assert "rows.csv (7 bytes)" in one.stderr
    assert (partial.exit_code, str(partial.exception)) == (1, "1 of 2 items failed")
    assert (result["value"], result["failed"]) == (0.25, 1)
    assert (uncombined.exit_code, str(uncombined.exception)) == (1, "the results could not be combined")
    assert "ZeroDivisionError" in uncombined.stderr
    assert "failed (1 of 2 items failed)" in shown
    assert (listed.count("failed"), listed.count("ended")) == (2, 4)
    tools.assert_clean(site.logs())
