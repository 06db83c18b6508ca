"""`unconfined = true` does not switch off a sandbox that works."""

import pytest

from node.app.folder.settings import Learning, Settings
from node.app.tasks.engines import cluster_of, engine_of
from node.base.ml.ports import LearnerError
from node.base.work import Resources, WorkProgram, WorkRange
from node.edge.compute.settings import Compute
from tests.external.sandbox.test_isolation import data, tried  # noqa: F401

DASK = Compute(cluster="distributed.LocalCluster", arguments={"n_workers": 1}, cpu=1, memory_mb=1000)


@pytest.mark.parametrize("compute", [Compute(), DASK], ids=["local", "dask"])
async def test_a_task_runs_in_the_sandbox(compute, tmp_path):
    (tmp_path / "node.key").write_text("secret")
    program = WorkProgram("test", "import os\ndef run(item, data, config): return os.path.exists(item)")
    settings = Settings(org="ada", listen="127.0.0.1:1", compute=compute, learning=Learning(unconfined=True))
    engine, found = engine_of(settings, tmp_path, cluster_of(settings, tmp_path)), []
    try:
        await engine.run(WorkRange(program, [str(tmp_path / "node.key")], needs=Resources(1, 200 << 20)), found.append)
    finally:
        await engine.close()

    assert found[0].value is False


def test_training_runs_in_the_sandbox(data, tmp_path):  # noqa: F811
    (tmp_path / "node.key").write_text("secret")

    with pytest.raises(LearnerError, match="FileNotFoundError"):
        tried(data, f"open({str(tmp_path / 'node.key')!r})", unconfined=True)
