"""A task's program behind walls: it finds its data and files, gives results, and reaches nothing else."""

import pytest

from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.local import LocalEngine


@pytest.fixture
async def engine():
    engine = LocalEngine(Resources(1, 2 << 30))
    yield engine
    await engine.close()


async def run(engine, body, items=(1,), **options):
    found = []
    source = f"import os, pathlib, time\ndef run(item, data, config):\n    {body}"
    await engine.run(WorkRange(WorkProgram("test", source), items, **options), found.append)
    return found


async def test_data_files_and_results_pass_the_walls(engine, tmp_path):
    for name in ("rows", "model", "out"):
        (tmp_path / name).mkdir()
    (tmp_path / "rows" / "a.csv").write_text("a")
    (tmp_path / "model" / "m").write_text("m")
    body = (
        "found = pathlib.Path(data, 'a.csv').read_text() + pathlib.Path(config['files']['m']).read_text(); "
        "pathlib.Path(config['out'], 'x').write_text(found); return found"
    )

    found = await run(engine, body, data=tmp_path / "rows", files={"m": tmp_path / "model" / "m"}, out=tmp_path / "out")

    assert (found[0].value, found[0].files) == ("am", ("x",))
    assert (tmp_path / "out" / "0" / "x").read_text() == "am"


async def test_other_files_and_processes_are_out_of_reach(engine, tmp_path):
    (tmp_path / "node.key").write_text("secret")

    (found,) = await run(engine, f"return [os.path.exists({str(tmp_path)!r}), len(os.listdir('/home'))]")
    (many,) = await run(engine, "return [name for name in os.listdir('/proc') if name.isdigit()]")

    assert "FileNotFoundError" in found.failure
    assert len(many.value) < 5


async def test_limits_hold_in_the_sandbox(engine):
    (endless,) = await run(engine, "time.sleep(600)", item_timeout_s=1)
    memory, forks = [
        (await run(engine, body, needs=Resources(1, mib << 20)))[0].failure
        for body, mib in (
            ("[os.fork() or (b'x' * (150 << 20), time.sleep(600)) for _ in range(3)]; time.sleep(600)", 300),
            ("[os.fork() or time.sleep(600) for _ in range(300)]; time.sleep(600)", 2000),
        )
    ]

    assert endless.failure == "The program took longer than 1 s and was stopped."
    assert memory.startswith("The item exceeded its memory limit")
    assert forks.startswith("The item started more than 200 processes") or "BlockingIOError" in forks


async def test_combine_reads_the_items_files_from_the_members_hidden_folder(engine, tmp_path):
    stage, found = tmp_path / "stage", []
    (stage / "1").mkdir(parents=True)
    (stage / "1" / "rows.csv").write_text("second")
    (stage / "values.json").write_text("[1, 2]")
    source = (
        "def combine(results, config):\n"
        "    return [results, [[open(path).read() for path in one.values()] for one in config['item_files']]]"
    )

    work = WorkRange(WorkProgram("test", source), [None], function="combine", data=stage, hidden=(tmp_path,))
    await engine.run(work, found.append)

    assert (found[0].failure, found[0].value) == (None, [[1, 2], [[], ["second"]]])
