"""A script with `DistributedDataParallel` in a real job, compared with the original under `torchrun`."""

import asyncio
from contextlib import AsyncExitStack

import pytest
import torch

from node.app.authoring.drafts.script import draft_script
from node.testing.cluster import Cluster
from tests.members.test_scripts import finished, outputs
from tests.tools.ddp_script import torchrun, write_ddp_script
from tests.tools.scripts import new_model, write_data

pytestmark = [pytest.mark.tier("release"), pytest.mark.usefixtures("forked_programs")]


async def test_two_ranks_follow_the_original_script_under_torchrun(tmp_path):
    original, file = write_ddp_script(tmp_path / "original", "range(3)"), tmp_path / "job.toml"
    (data := original.parent / "scans").mkdir()
    write_data(data / "rows.pt")
    await asyncio.to_thread(torchrun, original, 2)
    await asyncio.to_thread(draft_script, write_ddp_script(tmp_path / "federated"), file, data)
    file.write_text(file.read_text().replace("[recipe]", "[recipe]\nreproducible = true"))
    settings = {"learning": {"unconfined": True, "workers": 2}}

    async with Cluster(members=1, network="memory", settings=settings) as cluster, AsyncExitStack() as stack:
        client = await stack.enter_async_context(cluster["m1"].connect(say=print))
        job = await client.jobs.propose(file)
        await client.programs.allow(job.id)
        approval = await client.jobs.approve(job.id, data)
        await finished(cluster, job)
        version = (await client.models.list(job.id))[-1]
        await client.models.export(f"{job.id}/3", tmp_path / "exported.pt")
        log = "\n".join(await client.jobs.logs(job.id))
        federated = {path.name: torch.load(path) for path in outputs(cluster["m1"], job).glob("*.pt")}

    assert any("runs on 2 ranks" in note for note in approval.notes)
    assert "warning" not in log.lower()
    assert federated.keys() == {path.name for path in original.parent.glob("*.pt")}
    for name, state in federated.items():
        torch.testing.assert_close(state, torch.load(original.parent / name), rtol=0, atol=2e-5)
    model, (inputs, targets) = new_model().eval(), torch.load(data / "rows.pt")
    model.load_state_dict(torch.load(tmp_path / "exported.pt"))
    expected = torch.nn.functional.cross_entropy(model(inputs[:60]), targets[:60]).item()
    assert version["here"]["metrics"]["loss"] == pytest.approx(expected, abs=1e-6)
