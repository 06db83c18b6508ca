"""A Flower app continues with another run config."""

import asyncio
import shutil
from pathlib import Path

import pytest
import safetensors.numpy

from node.app.authoring.drafts.flower import draft_flower
from node.testing.cluster import Cluster
from tests.members.test_scripts import SETTINGS, WAIT_S

pytestmark = [pytest.mark.tier("release"), pytest.mark.timeout(600)]

SERVER = """\
import numpy as np
from flwr.common import ndarrays_to_parameters
from flwr.server import ServerAppComponents, ServerConfig
from flwr.server.strategy import FedAvg
from flwr.serverapp import ServerApp


def server_fn(context):
    strategy = FedAvg(
        fraction_evaluate=0.0,
        initial_parameters=ndarrays_to_parameters([np.zeros(2, np.float32)]),
        on_fit_config_fn=lambda server_round: {"lr": context.run_config["lr"] / server_round},
    )
    return ServerAppComponents(strategy=strategy, config=ServerConfig(2))


app = ServerApp(server_fn=server_fn)
"""
CLIENT = """\
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp


class Client(NumPyClient):
    def fit(self, parameters, config):
        return [parameters[0] + config["lr"]], 64, {}


def client_fn(context):
    open(context.node_config["data-path"]).close()
    return Client().to_client()


app = ClientApp(client_fn)
"""


async def test_a_new_draft_changes_the_rate_and_its_schedule_starts_again(tmp_path):
    app = shutil.copytree(Path(__file__).parent / "apps" / "numpy-client", tmp_path / "app")
    (app / "demo" / "server.py").write_text(SERVER)
    (app / "demo" / "client.py").write_text(CLIENT)
    await asyncio.to_thread(draft_flower, app, tmp_path / "first.toml", run_config=["lr=1.0"])
    draft = await asyncio.to_thread(draft_flower, app, tmp_path / "second.toml", run_config=["lr=0.25"])

    async with Cluster(1, network="memory", settings=SETTINGS) as cluster, cluster["m1"].connect(say=print) as client:
        (cluster["m1"].folder.root / "own").write_text("rows")

        async def train(job):
            await client.jobs.approve(job.id, "own")
            backend = cluster["m1"].up.backend
            await cluster.until(lambda: backend.jobs(job.transaction)[0]["state"] == "done", WAIT_S)
            await cluster.until(lambda: backend.jobs(job.transaction)[0]["model_path"], WAIT_S)
            return await client.jobs.get(job.id)

        first = await train(await client.jobs.propose(tmp_path / "first.toml"))
        second = await train(await client.jobs.continue_from(first["id"], program=draft.program))
        (values,) = safetensors.numpy.load_file(second["model_path"]).values()

    assert values.tolist() == pytest.approx([1 + 1 / 2 + 0.25 + 0.25 / 2] * 2, abs=1e-4)
