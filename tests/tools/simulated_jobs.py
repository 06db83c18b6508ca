"""Runs a job file on whole members and in the simulator, with the same names and validation rows."""

import asyncio
import shutil
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import lepton
from node.testing.cluster import Cluster
from tests.tools.unmasked import ACCEPT_UNMASKED

WAIT_S = 240


def make_reproducible(draft: Path) -> None:
    draft.write_text(draft.read_text().replace("[recipe]", "[recipe]\nreproducible = true"))


async def on_members(file: Path, data: Sequence[Path]) -> tuple[bytes, dict[str, Any]]:
    """The job's result, and the arguments with which `lepton.simulate` has the same sites."""
    settings = {"learning": {"unconfined": True}}
    async with Cluster(len(data), network="memory", settings=settings) as cluster, AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(member.connect(say=print)) for member in cluster.running]
        job = await clients[0].jobs.propose(file)
        await cluster.until_height(job.height)
        for member, client, path in zip(cluster.running, clients, data, strict=True):
            if (await client.jobs.get(job.id))["recipe"]["model"]["kind"] == "program":
                await client.programs.allow(job.id)
            await client.jobs.approve(job.id, shutil.copy(path, member.folder.root), accept=ACCEPT_UNMASKED)

        def summary() -> Mapping[str, Any]:
            return cluster.running[0].up.backend.jobs(job.transaction)[0]

        await cluster.until(lambda: summary()["state"] in ("done", "failed"), WAIT_S)
        assert summary()["state"] == "done", summary()["reason"]
        await cluster.until(lambda: bool(summary()["model_path"]), WAIT_S)
        keys = [shutil.copy(one.folder.split_key, file.with_name(f"{one.org}.key")) for one in cluster.running]
        sites = {member.org: path for member, path in zip(cluster.running, data, strict=True)}
        return await asyncio.to_thread(Path(summary()["model_path"]).read_bytes), {"data": sites, "split_keys": keys}


async def assert_same_model(file: Path, data: Sequence[Path], live: Path | None = None, **options: Any) -> None:
    """`live` is the script or app from which `file` was drafted, and `options` are its arguments."""
    expected, sites = await on_members(file, data)
    if live is not None:
        options["settings"] = {"recipe.reproducible": True, **options.get("settings", {})}
    simulated = await asyncio.to_thread(lepton.simulate, live or file, **sites, **options)
    assert simulated.best.round > 0
    assert simulated.model == expected
