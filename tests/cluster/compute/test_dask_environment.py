"""A program on a Dask worker runs in the job's environment, and its crash keeps its class and line."""

import pytest

from node.app.authoring.files.jobfile import terms_from_file
from node.app.folder.program_files import job_logs
from node.app.folder.settings import Folder, Settings
from node.app.tasks.allowlist import Programs, learner_of
from node.app.tasks.engines import cluster_of
from node.base.ml.ports import Crash, LearnerError
from node.base.sandbox.environments import Environment
from node.base.types import Digest
from node.learning.spec.job import JobSpec
from tests.members.test_programs import terms
from tests.members.test_script_state import draft_with_site_arguments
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


async def test_the_worker_passes_site_arguments_to_the_script(tmp_path):
    file, data = await draft_with_site_arguments(tmp_path)
    folder, spec = Folder(tmp_path / "member"), JobSpec.parse(terms_from_file(file).recipe)
    folder.root.mkdir()
    Programs(folder).allow(spec.program)
    job = Digest(bytes(32))

    with dask_cluster(tmp_path) as (address, *_):
        fields = {"learning": {"engine": "dask", "files": str(tmp_path)}, "compute": {"scheduler": address}}
        settings = Settings.model_validate({"org": "a", "listen": "127.0.0.1:1", **fields})
        engine = cluster_of(settings, folder.root)
        learner = learner_of(folder, settings, b"", engine, site_arguments_of=lambda _job: ["--batch-size=8"])
        try:
            await learner.statistics(job, spec.encoded, data)
        finally:
            await learner.close_all()
            await engine.close()

    assert "batch size 8" in " ".join(job_logs(folder).read(job.hex()))
