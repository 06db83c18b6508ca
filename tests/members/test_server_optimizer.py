"""A job with a server optimizer, from its file to its continuation."""

import json
from contextlib import AsyncExitStack
from pathlib import Path

import numpy as np
import pytest
import safetensors.numpy

from node.base.findings.acceptance import FindingError
from node.testing.cluster import Cluster

pytestmark = [pytest.mark.tier("release"), pytest.mark.usefixtures("forked_programs")]

JOB = {
    "name": "Adam",
    "purpose": "tests",
    "rounds": 2,
    "aggregation": {"server_optimizer": "adam", "bias_correction": True, "weighting": "rows"},
    "recipe": {
        "label": "y",
        "columns": [{"kind": "numeric", "name": "x"}],
        "model": {"kind": "logistic"},
        "training": {"epochs": 1, "batch_rows": None, "optimiser": "sgd", "learning_rate": 0.5},
        "seed": 0,
        "held_out": False,
    },
}


async def test_a_continued_job_ends_like_one_without_a_break(tmp_path):
    (tmp_path / "job.json").write_text(json.dumps(JOB))
    cluster, said = Cluster(members=2, network="memory", settings={"learning": {"unconfined": True}}), []
    async with cluster, AsyncExitStack() as stack:
        clients = {org: await stack.enter_async_context(cluster[org].connect(say=said.append)) for org in ("m1", "m2")}
        for org, rows in zip(clients, (40, 160), strict=True):
            lines = (f"{at / rows},{int(at % 7 < 7 * at / rows)}" for at in range(rows))
            (cluster[org].folder.root / "rows.csv").write_text("\n".join(["x,y", *lines]))

        async def run(proposed):
            def seen():
                return [
                    job for org in clients for job in cluster[org].up.backend.jobs(None) if job["id"] == proposed.id
                ]

            await cluster.until(lambda: len(seen()) == 2, 30)
            for org, client in clients.items():
                await client.jobs.approve(proposed.id, cluster[org].folder.root / "rows.csv")
            await cluster.until(lambda: all(job["state"] == "done" and job["model_path"] for job in seen()), 90)
            return await clients["m2"].jobs.get(proposed.id)

        whole = await run(await clients["m1"].jobs.propose(tmp_path / "job.json", rounds=4))
        first = await run(await clients["m1"].jobs.propose(tmp_path / "job.json"))
        state = Path(first["model_path"]).with_suffix(".optimizer")
        state.write_bytes(b"damaged")
        with pytest.raises(FindingError, match="would start from zero"):
            await clients["m2"].jobs.continue_from(first["id"])
        fresh = await clients["m2"].jobs.continue_from(first["id"], accept=["optimizer-state-missing"])
        assert (await clients["m2"].jobs.get(fresh.id))["server_optimizer"] == first["server_optimizer"]
        assert any("start from zero" in line for line in said)
        await clients["m2"].models.restore(first["id"])
        second = await run(await clients["m2"].jobs.continue_from(first["id"]))

        expected, continued = (safetensors.numpy.load_file(job["model_path"]) for job in (whole, second))

    assert second["server_optimizer"]["start"] is not None
    assert second["weights"]["m2"] / second["weights"]["m1"] == pytest.approx(4, abs=0.05)
    assert continued.keys() == {"layers.0.weight", "layers.0.bias"}
    for name, value in expected.items():
        np.testing.assert_allclose(continued[name], value, atol=1e-6)
