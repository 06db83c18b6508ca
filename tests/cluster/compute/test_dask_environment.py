"""A program on a Dask worker runs in the job's environment, and its crash keeps its class and line."""

import pytest

from node.app.folder.settings import Folder, Settings
from node.app.tasks.allowlist import Programs, learner_of
from node.app.tasks.engines import cluster_of
from node.base.ml.ports import Crash, LearnerError
from node.base.sandbox.environments import Environment
from node.base.types import Digest
from node.learning.spec.job import JobSpec
from tests.members.test_programs import terms
from tests.tools.dask_cluster import dask_cluster
from tests.tools.environments import create_environment

pytestmark = pytest.mark.tier("release")

SOURCE = "import ownlib\n\ndef build_model(config):\n    raise ValueError(f'ownlib {ownlib.VERSION}')\n"


async def test_the_worker_uses_the_environment_and_names_the_crash(tmp_path):
    environment = Environment("own", create_environment(tmp_path / "venv", ownlib="2.0"))
    folder, recipe = Folder(tmp_path / "member"), terms(SOURCE).recipe
    folder.root.mkdir()
    Programs(folder).allow(JobSpec.lenient(recipe).program)

    with dask_cluster(tmp_path) as (address, *_):
        fields = {"learning": {"engine": "dask"}, "compute": {"scheduler": address}}
        settings = Settings.model_validate({"org": "a", "listen": "127.0.0.1:1", **fields})
        engine = cluster_of(settings, folder.root)
        learner = learner_of(folder, settings, b"", engine, environment_of=lambda _job: environment)
        try:
            with pytest.raises(LearnerError, match=r"ValueError: ownlib 2\.0") as error:
                await learner.start(Digest(bytes(32)), recipe)
        finally:
            await learner.close_all()
            await engine.close()

    assert error.value.crash == Crash("ValueError", "program.py", 4)
