"""Rows that a task prints, raises or returns are in plain text only in its owner's finished results."""

import asyncio
import json
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from node.api.compute.stores import task_store_of
from node.engine.tasks.documents import Outcome
from node.ledger.contracts.agreements import Operation
from node.testing.cluster import Cluster
from tests.tools.sharing import PURPOSE, add_rows, grant, use_held_keys

WAIT_S = 120
MARKER = "Zq-canary-7"
ROWS = f"id,name\np0,{MARKER}\n" + "".join(f"p{number},other\n" for number in range(1, 30))
ON_DATA = """
def run(item, data, config):
    row = open(data).read().splitlines()[1]
    print(row)
    if config["step"] == "run":
        raise ValueError(row)
    open(config["out"] + "/row.txt", "w").write(row)
    return row

def combine(results, config):
    if config["step"] == "combine":
        raise ValueError(results)
    return results
"""


def plain_copies(member):
    """The member's files that have the marker, relative to its folder."""
    found = set()
    for path in (Path(at, name) for at, _, names in os.walk(member.folder.root) for name in names):
        # Closing a database would release this process's locks on it.
        with suppress(FileNotFoundError):
            if ".sqlite" not in path.name and path.is_file() and MARKER.encode() in path.read_bytes():
                found.add(path.relative_to(member.folder.root).as_posix())
    assert not any(MARKER.encode() in value for _, value in member.up.store.state.scan(b""))
    return found


def results_of(task, *names):
    return {f"tasks/results/{task}/{name}" for name in names}


async def test_rows_are_plain_only_in_finished_results_and_an_erasure_deletes_the_logs(tmp_path, capfd):
    (program := tmp_path / "reads.py").write_text(ON_DATA)

    async def start(member, step):
        fields = f'purpose = "{PURPOSE}"\ndata = ["m1/rows"]\nconfig = {{ step = "{step}" }}\n'
        (tmp_path / "task.toml").write_text(f'program = "reads.py"\n{fields}')
        return (await member.tasks.run(tmp_path / "task.toml")).id

    async with (
        Cluster(2, network="memory", settings={"tasks": {"review": True}}) as cluster,
        cluster["m1"].connect(say=print) as owner,
        cluster["m2"].connect() as other,
    ):
        use_held_keys(owner, cluster["m1"])
        await add_rows(cluster, "m1/rows", ROWS, tmp_path)
        await grant(cluster, "m1/rows", "m2", Operation.COMPUTE)
        await owner.programs.allow(program)
        raised, combined = await start(owner, "run"), await start(owner, "combine")
        released, held = await start(other, "none"), await start(other, "none")
        await cluster.until(lambda: len(owner.tasks.waiting()) == 2, WAIT_S)
        assert owner.tasks.waiting(held)[0].results[0]["texts"] == {"row.txt": f"p0,{MARKER}"}
        (copy,) = owner.tasks.waiting(held, tmp_path / "review")[0].results[0]["files"]
        assert MARKER in await asyncio.to_thread(Path(copy).read_text)
        owner.tasks.release(released)
        await cluster.until(lambda: owner.tasks.end(raised) and owner.tasks.end(combined), WAIT_S)
        await cluster.until(lambda: other.tasks.end(released), WAIT_S)

        assert plain_copies(cluster["m1"]) == results_of(combined, "items.jsonl", "files/0/row.txt")
        assert plain_copies(cluster["m2"]) == results_of(released, "items.jsonl", "files/0/row.txt", "result.json")
        assert "failed in combine, line 12" in owner.tasks.end(combined)["combining_failed"]
        for task, item in ((raised, None), (combined, None), (released, 0), (held, 0)):
            assert MARKER in json.dumps(await owner.tasks.logs(task, item))

        (tmp_path / "ids.txt").write_text("p0\n")
        await owner.data.exclude("rows", column="id", ids=tmp_path / "ids.txt")
        erased = await owner.data.erase("rows")

        for task in (raised, combined, released, held):
            assert [await owner.tasks.logs(task, item) for item in (None, 0)] == [[], []]
        assert owner.tasks.waiting() == []
        assert f"lepton purge {combined[:12]}" in " ".join(erased.unreachable)
        recipients = {note.partition(",")[0] for note in erased.unreachable if "received results" in note}
        assert recipients == {f"m2 may have received results of its task {task[:12]}" for task in (released, held)}
        await owner.purge(combined)
        cipher = task_store_of(owner._session).cipher
        stored = [path for path in cluster["m1"].folder.tasks.rglob("*") if path.is_file()]
        assert not any(MARKER.encode() in cipher.read(path) for path in stored)
    output = "".join(capfd.readouterr())
    assert "failed on this member's data" in output
    assert MARKER not in output


async def test_erasure_treats_a_task_with_a_copy_among_its_files_like_one_on_the_data_set(tmp_path):
    (tmp_path / "prints.py").write_text("def run(item, data, config): print(open(config['files']['copy.csv']).read())")
    (tmp_path / "copy.csv").write_text(ROWS)
    (tmp_path / "task.toml").write_text('program = "prints.py"\nsplit = 1\nfiles = ["copy.csv"]\n')
    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect(say=print) as owner:
        use_held_keys(owner, cluster["m1"])
        await add_rows(cluster, "m1/rows", ROWS, tmp_path)
        task = (await owner.tasks.run(tmp_path / "task.toml")).id
        await cluster.until(lambda: owner.tasks.end(task), WAIT_S)
        assert MARKER in json.dumps(await owner.tasks.logs(task, 0))

        await owner.data.exclude("rows", column="id", ids=["p0"])
        erased = await owner.data.erase("rows")

        assert await owner.tasks.logs(task, 0) == []
        assert f"lepton purge {task[:12]}" in " ".join(erased.unreachable)


async def test_command_in_another_process_reads_a_log_without_the_passphrase():
    async with Cluster(1, network="memory") as cluster, cluster["m1"].connect() as owner:
        task_store_of(owner._session).keep_log(bytes(32), 0, Outcome(seconds=0, log=MARKER))
        assert plain_copies(cluster["m1"]) == set()
        command = sys.executable, "-m", "node.cli", "--dir", cluster["m1"].folder.root, "task", "logs", "0" * 64, "0"

        done = await asyncio.to_thread(
            subprocess.run, command, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )

    assert MARKER in done.stdout, done.stderr
