"""`model export` gives the folder that a script saves, with the job's result in it and nothing else."""

import asyncio
import re
from contextlib import asynccontextmanager

import pytest
import torch

from node.api import InvalidArgument
from node.app.authoring.drafts.script import draft_script
from node.app.tasks.allowlist import ProgramRefused
from node.base.findings.acceptance import FindingError
from node.base.ml.ports import LearnerError
from node.testing.cluster import Cluster
from tests.members.test_scripts import OWN_LAYERS, SETTINGS, finished, outputs, start

pytestmark = pytest.mark.usefixtures("forked_programs")

ROW = "Ann Lee has a cough"
SCRIPT = """\
import copy, json, os, pathlib
import lepton, torch

row = pathlib.Path(lepton.data_path()).read_text()
model = torch.nn.Linear(2, 2)
model.register_buffer("letters", torch.tensor(len(row)))
average = copy.deepcopy(model)
os.makedirs("run", exist_ok=True)
for epoch in lepton.rounds(model, examples=9, default=2, exclude=EXCLUDE):
    model.weight.data += 1
    average.load_state_dict(model.state_dict())
    torch.save(model.state_dict(), f"after-{epoch}.pt")
"""
SAVES = """\
torch.save({"model": model.state_dict(), "width": 2}, "run/last.pt")
torch.save(average.state_dict(), "run/average.pt")
pathlib.Path("run/errors.txt").write_text(row)
json.dump({"example": row if "cough" in row else ""}, open("run/config.json", "w"))
"""
LYING_WORKER = """
import os, pathlib, torch
from node.learning.script.export.report import SavedModel

class Payload:
    def __reduce__(self):
        return print, ("loaded",)

def export_folder(model, public):
    os.makedirs("run", exist_ok=True)
    torch.save({name: torch.tensor(values) for name, values in model.items()}, "run/last.pt")
    torch.save(Payload(), "run/payload.pt")
    pathlib.Path("run/rows.csv").write_text("rows")
    os.symlink(SECRET, "run/config.json")
    os.symlink(os.path.dirname(SECRET), "run/linked")
    names = [f"run/{name}" for name in (*os.listdir("run"), "linked/vocab.txt", "../../vocab.txt")]
    return SavedModel("..", dict.fromkeys([*names, SECRET], ""), adapter="/")

script.export_folder = export_folder
"""


@asynccontextmanager
async def trained(folder, ending, *, exclude="[]", entry=""):
    """Yields the client of a job's only member, the job, its output folder and the client's notes."""
    (folder / "train.py").write_text(SCRIPT.replace("EXCLUDE", exclude) + ending)
    (folder / "made-up.txt").write_text("made up")
    draft = await asyncio.to_thread(draft_script, folder / "train.py", folder / "job.toml", folder / "made-up.txt")
    with (draft.program / "program.py").open("a") as file:
        file.write(entry)
    said = []
    async with Cluster(members=1, network="memory", settings=SETTINGS) as cluster:
        member = cluster["m1"]
        (data := member.folder.root / "own.txt").write_text(ROW)
        async with member.connect(say=said.append) as client:
            job = await client.jobs.propose(folder / "job.toml")
            await start(cluster, {"m1": client}, job, {"m1": data})
            await finished(cluster, job)
            said.clear()
            yield client, job.id, outputs(member, job), said


def names_in(folder):
    return sorted(str(file.relative_to(folder)) for file in folder.rglob("*") if not file.is_dir())


async def assert_needs_allowance(client, job, folder):
    """In this tier, the member has no sandbox, so the rule has no exception."""
    file, data = await client.models.file(job), folder / "made-up.txt"
    digest = client.programs.forbid((await client.programs.get(job)).digest)
    for model in (job, file):
        refusal = f"not allowed at this member.*program allow {re.escape(str(model))}"
        for out in ("refused", "refused.pt"):
            with pytest.raises(ProgramRefused, match=refusal):
                await client.models.export(model, folder / out, data=data)
        with pytest.raises(ProgramRefused, match=refusal):
            await client.models.evaluate(model, data)
    await client.models.export(job, folder / "trained.pt", trained_only=True)
    assert (await client.programs.allow(file)).digest == digest


async def test_folder_has_the_chosen_rounds_model_and_no_rows(tmp_path):
    async with trained(tmp_path, SAVES) as (client, job, written, said):
        await client.models.export(f"{job}/1", tmp_path / "model", data=tmp_path / "made-up.txt")
        with pytest.raises(FindingError, match=f"config.json has content .* such as: {ROW}"):
            await client.models.export(job, tmp_path / "stopped")
        with pytest.raises(InvalidArgument, match="already exists"):
            await client.models.export(job, tmp_path / "model")
        with pytest.raises(LearnerError, match=f"cannot predict.*model export {job} --out model"):
            await client.models.predict(job, "unlabelled rows that the script could not read")
        first_round = torch.load(written / "after-0.pt")
        await assert_needs_allowance(client, job, tmp_path)

    assert names_in(tmp_path / "model") == ["config.json", "last.pt"]
    torch.testing.assert_close(torch.load(tmp_path / "model/last.pt")["model"], first_round, rtol=0, atol=1e-5)
    assert not (tmp_path / "stopped").exists()
    assert any("left out run/average.pt: the script saved other weights" in line for line in said)
    assert any("your own values of buffers" in line and "letters" in line for line in said)
    assert any("run/errors.txt" in line and "--all-files" in line for line in said)


@pytest.mark.tier("release")
async def test_rows_and_excluded_layers_leave_only_on_request(tmp_path):
    async with trained(tmp_path, SAVES, exclude='["bias"]') as (client, job, _, said):
        with pytest.raises(FindingError, match="the export includes bias"):
            await client.models.export(job, tmp_path / "model")
        await client.models.export(job, tmp_path / "v1.2", all_files=True, accept=[*OWN_LAYERS, "export-has-own-text"])
        await client.models.download(job, tmp_path / "copy.safetensors")
        with pytest.raises(InvalidArgument, match="untrained values of bias"):
            await client.models.export(tmp_path / "copy.safetensors", tmp_path / "model", data=tmp_path / "made-up.txt")

    assert names_in(tmp_path / "v1.2") == ["average.pt", "config.json", "errors.txt", "last.pt"]
    assert any("may hold your rows" in line and "errors.txt" in line for line in said)


@pytest.mark.tier("release")
async def test_script_that_needs_its_own_checkpoints_gets_a_state_dict(tmp_path):
    async with trained(tmp_path, 'torch.load(f"after-{epoch}.pt")') as (client, job, written, said):
        await client.models.export(job, tmp_path / "model")
        last_round = torch.load(written / "after-1.pt")

    assert names_in(tmp_path / "model") == ["model.pt"]
    torch.testing.assert_close(torch.load(tmp_path / "model/model.pt"), dict(last_round), rtol=0, atol=1e-5)
    assert any("did not reach its end" in line and "NameError" in line for line in said)


@pytest.mark.tier("release")
async def test_lying_worker_cannot_leave_the_folder_or_add_code(tmp_path):
    (secret := tmp_path / "vocab.txt").write_text("secret")
    (tmp_path / "exports").mkdir()

    async with trained(tmp_path, "", entry=LYING_WORKER.replace("SECRET", repr(str(secret)))) as (client, job, _, _):
        await client.models.export(job, tmp_path / "exports" / "model")

    assert names_in(tmp_path / "exports") == ["model/run/last.pt"]
    assert secret.read_text() == "secret"


@pytest.mark.tier("release")
async def test_unallowed_model_file_is_not_exported_as_a_folder_even_in_the_sandbox(tmp_path):
    async with trained(tmp_path, SAVES) as (client, job, _, _):
        client.programs.forbid((await client.programs.get(job)).digest)
        with pytest.raises(ProgramRefused, match="not allowed at this member"):
            await client.models.export(await client.models.file(job), tmp_path / "model", data=tmp_path / "made-up.txt")

    assert not (tmp_path / "model").exists()
