"""A job of one member agrees with a plain PyTorch loop within one quantization step, on generated programs."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from node.app.daemon import assembly
from node.testing.cluster import Cluster
from tests.tools.differential.cases import draw
from tests.tools.differential.compare import compare
from tests.tools.differential.observe import as_a_job

pytestmark = pytest.mark.tier("release")

DEFAULT_SEEDS = 2


@pytest.mark.parametrize(
    "seed",
    [
        *range(DEFAULT_SEEDS),
        *(pytest.param(seed, marks=pytest.mark.tier("release")) for seed in range(DEFAULT_SEEDS, 200)),
    ],
)
async def test_a_generated_job_agrees_with_plain_pytorch(seed, monkeypatch, path_without_bubblewrap):
    # The program writes its trace to a file, which the sandbox would hide.
    monkeypatch.setenv("PATH", str(path_without_bubblewrap))
    monkeypatch.setattr(assembly, "split_key", lambda _path, _entropy: bytes([seed]) * 32)
    cluster = Cluster(members=1, network="memory", settings={"learning": {"unconfined": True}})

    async with cluster, AsyncExitStack() as stack:
        case = draw(seed, cluster["m1"].folder.root)
        print(case.has, case.recipe["training"])
        observed = await as_a_job(case, cluster, await stack.enter_async_context(cluster["m1"].connect(say=print)))

        await asyncio.to_thread(compare, case, observed)
