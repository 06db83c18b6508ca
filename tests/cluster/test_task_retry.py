"""A backtest with a flaky input, a hung item and a broken lender is diagnosed and retried on real members."""

import asyncio
import json
import os
from pathlib import Path

import pytest
from typer.testing import CliRunner

from node.cli.main import lepton
from tests.tools.variants import in_release

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(300), pytest.mark.usefixtures("forked_tasks")]

MARKER = b"serial-5f1c"
PROGRAM = """
import os, random, time
import psutil
unused = random.Random(1)
if os.path.exists({broken!r}) and {lender} in [parent.pid for parent in psutil.Process().parents()]:
    import a_package_that_the_lender_lacks
while not os.path.exists({declined!r}):
    time.sleep(0.05)

def run(item, data, config):
    price = int(open(config["files"]["prices.txt"]).read().split()[1])
    if os.path.exists({broken!r}):
        if item == 17:
            print("\\x1b[2Jreading the feed")
            raise OSError("the feed is down")
        if item == 30:
            time.sleep(600)
    return item * price
"""


@pytest.mark.parametrize("count", [60, in_release(1_000)])
def test_a_backtest_is_diagnosed_retried_and_equals_a_plain_loop(tmp_path, tools, monkeypatch, count):
    # Without the sandbox, the program can see whether its faults were repaired.
    monkeypatch.setenv("PATH", str(tmp_path))
    site, broken = tools.Site(tmp_path, ["ada", "bob"]), tmp_path / "broken"
    site.found("tasks")
    for org in ("ada", "bob"):
        settings = site.folder(org) / "node.toml"
        settings.write_text(settings.read_text() + "\n[learning]\nunconfined = true\n")
    broken.touch()
    # The owner waits for this file, or it could finish before the lender has tried.
    declined = tmp_path / "declined"
    (tmp_path / "market").mkdir()
    (tmp_path / "market" / "prices.txt").write_bytes(MARKER + b" 3")
    (tmp_path / "offer.toml").write_text('cpu = 1\nmemory = "2 GB"\n')
    (tmp_path / "task.toml").write_text(
        f'program = "backtest.py"\nfiles = ["market"]\nsplit = {count}\nitem_run_at_most = "2 s"\nattempts = 2\n'
        'lenders = ["bob"]\n'
    )

    def command(*words, org="ada"):
        return CliRunner().invoke(lepton, ["--dir", str(site.folder(org)), *map(str, words)])

    def stored(folder):
        # Unlike a glob, this skips a folder that the daemon deletes meanwhile.
        return [Path(at, name) for at, _, names in os.walk(site.folder("ada") / "tasks" / folder) for name in names]

    try:
        asyncio.run(site.start())
        program = PROGRAM.format(broken=str(broken), declined=str(declined), lender=site.pid("bob"))
        (tmp_path / "backtest.py").write_text(program)
        command("program", "allow", tmp_path / "backtest.py", org="bob")
        command("resource", "offer", "--accept=offer-without-sandbox", tmp_path / "offer.toml", org="bob")
        tools.wait_for(lambda: "bob" in command("resource", "list").stdout, "bob's offer")
        run = command("task", "run", "--yes", tmp_path / "task.toml", "--detach", "--json")
        (task,) = json.loads(command("task", "list", "--json").stdout)
        tools.wait_for(lambda: "lender_lacks" in command("task", "show", task["id"], "--json").stdout, "bob to decline")
        declined.touch()
        first = json.loads(command("task", "watch", task["id"], "--json").stdout)
        logs = command("task", "logs", first["task"]).stdout
        tools.wait_for(lambda: not stored("received"), "the decrypted copies to be deleted")
        kept = [path.read_bytes() for path in stored("inputs")]
        foreign = command("task", "retry", first["task"], org="bob")
        broken.unlink()
        second = json.loads(command("task", "retry", first["task"], "--item-run-at-most", "1min", "--json").stdout)
        tools.wait_for(lambda: not stored("inputs") and not stored("received"), "the inputs to be deleted")
        again = command("task", "retry", second["task"])
        shown = command("task", "show", second["task"]).stdout
        listed = json.loads(command("task", "list", "--json").stdout)
    finally:
        site.stop()

    assert "random generator at module level" in " ".join(run.stderr.split())
    assert [failure["item"] for failure in first["failures"]] == [17, 30]
    assert "No module named 'a_package_that_the_lender_lacks'" in first["left_out"]["bob"]
    for text in ("Item 17 failed on ada", "[2Jreading the feed", "  | OSError: the feed is down", "line 17 in run"):
        assert text in logs
    assert "\x1b" not in logs
    assert kept
    assert not any(MARKER in content or b"the feed" in content for content in kept)
    assert (second["error"], second["value"]) == (None, [item * 3 for item in range(count)])
    assert [task["items"] for task in listed] == [2, count]
    assert f"{count} of {count} finished" in shown
    assert "only its owner can retry it" in str(foreign.exception)
    assert "nothing to retry" in str(again.exception)
    tools.assert_clean(site.logs())
