"""Part `training-ddp`: a round on two ranks.

Both sides train an MLP of 270,000 parameters for one epoch of 16,384 random rows, in batches of 256 with SGD and one
thread per rank. A round is timed from the daemon's request to the reply. The two sides alternate at the same priority,
and the metric is the ratio of their median wall times, without the first round.

`ddp_over_torchrun`: `workers = 2`, over a plain `DistributedDataParallel` loop under `torchrun`, which keeps its model
between epochs and slices tensors in memory.
"""

import asyncio
import json
import os
import socket
import statistics
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import numpy as np

from node.app.folder.program_files import job_logs
from node.app.folder.settings import Folder
from node.base.types import Digest, OrgId
from node.learning.worker.learner import ProcessLearner
from tests.bench.metrics import Metric, ratio

ROUNDS = 7
ROWS, COLUMNS, HIDDEN, BATCH_ROWS, LEARNING_RATE = 16_384, 16, 512, 256, 0.01
JOB, ORG = Digest(bytes(32)), OrgId("ada")
Round = Callable[[], Awaitable[None]]


async def measure_ddp(root: Path) -> list[Metric]:
    """`ddp_over_torchrun`."""
    logs = job_logs(Folder(root))
    learner = ProcessLearner(ORG, workers=2, output=lambda job, lines: logs.append(job.hex(), lines))
    async with _lepton(root, learner) as lepton, torchrun(root, Path(__file__)) as plain:
        return [await compare("ddp_over_torchrun", lepton_s=lepton, torchrun_s=plain)]


async def compare(name: str, **sides: Round) -> Metric:
    """The ratio of the first side's median time to the second's."""
    seconds: dict[str, list[float]] = {side: [] for side in sides}
    for _ in range(ROUNDS + 1):
        for side, run in sides.items():
            started = time.monotonic()
            await run()
            seconds[side].append(time.monotonic() - started)
    medians = {side: statistics.median(times[1:]) for side, times in seconds.items()}
    over, under = medians.values()
    return ratio(name, over, under, {**medians, "load_1min": os.getloadavg()[0]})


@asynccontextmanager
async def _lepton(root: Path, learner: ProcessLearner) -> AsyncIterator[Round]:
    names = [f"x{number}" for number in range(COLUMNS)]
    data = _write_rows(root, names)
    fields = {
        "label": "y",
        "columns": [{"kind": "numeric", "name": name} for name in names],
        "model": {"kind": "mlp", "hidden": [HIDDEN, HIDDEN]},
        "training": {"epochs": 1, "batch_rows": BATCH_ROWS, "optimiser": "sgd", "learning_rate": LEARNING_RATE},
        "seed": 0,
    }
    recipe = json.dumps(fields).encode()
    try:
        blob = (await learner.statistics(JOB, recipe, data)).blob
        plan = await learner.prepare(JOB, recipe, {ORG: blob})

        async def run() -> None:
            await learner.load(JOB, plan.preprocessing, data)
            await learner.train(JOB, plan.preprocessing, data, 1, plan.initial, lambda _line: None)

        yield run
        if lines := job_logs(Folder(root)).read(JOB.hex()):
            raise ValueError(f"training did not run as configured: {lines}")
    finally:
        await learner.close_all()


def _write_rows(root: Path, names: list[str]) -> Path:
    inputs, data = np.random.default_rng(0).normal(size=(ROWS, COLUMNS)), root / "rows.csv"
    if not data.exists():
        np.savetxt(data, np.c_[inputs, inputs[:, 0] > 0], "%.4g", ",", header=",".join([*names, "y"]), comments="")
    return data


@asynccontextmanager
async def torchrun(root: Path, file: Path) -> AsyncIterator[Round]:
    """Each rank connects to a socket, trains an epoch for each line that it reads, and answers with a line."""
    ranks: asyncio.Queue[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = asyncio.Queue()
    server = await asyncio.start_server(lambda *streams: ranks.put_nowait(streams), "127.0.0.1", 0)
    options = ["--nproc-per-node=2", "--rdzv-backend=c10d", "--rdzv-endpoint=127.0.0.1:0", "--local-addr=127.0.0.1"]
    # Without --run-path each rank gets its own session, and Linux's autogroups would give it more CPU time.
    script = ["--run-path", str(file), str(server.sockets[0].getsockname()[1])]
    command = [sys.executable, "-m", "torch.distributed.run", *options, *script]
    environment = {
        **os.environ,
        "OMP_NUM_THREADS": "1",
        "GLOO_SOCKET_IFNAME": "lo" if sys.platform == "linux" else "lo0",
    }
    with (root / "torchrun.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(*command, env=environment, stderr=log)
    streams = []
    try:
        streams += [await ranks.get(), await ranks.get()]

        async def run() -> None:
            for _, writer in streams:
                writer.write(b"\n")
            for reader, _ in streams:
                await reader.readexactly(1)

        yield run
    finally:
        for _, writer in streams:
            writer.close()
        server.close()
        if not streams and process.returncode is None:
            process.terminate()
        await process.wait()


def _plain_rank(port: int) -> None:
    """One rank under `torchrun`."""
    import torch
    from torch import distributed, nn

    distributed.init_process_group("gloo")
    torch.manual_seed(0)
    inputs = torch.randn(ROWS, COLUMNS)
    labels = (inputs[:, :1] > 0).float()
    layers = [nn.Linear(COLUMNS, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, HIDDEN), nn.ReLU(), nn.Linear(HIDDEN, 1)]
    model = nn.parallel.DistributedDataParallel(nn.Sequential(*layers))
    optimizer = torch.optim.SGD(model.parameters(), LEARNING_RATE)
    with socket.create_connection(("127.0.0.1", port)) as control:
        while control.recv(1):
            for batch in torch.randperm(ROWS).split(BATCH_ROWS):
                own = batch[distributed.get_rank() :: 2]
                optimizer.zero_grad()
                nn.functional.binary_cross_entropy_with_logits(model(inputs[own]), labels[own]).backward()
                optimizer.step()
            control.sendall(b"\n")
    distributed.destroy_process_group()


if __name__ == "__main__":
    _plain_rank(int(sys.argv[1]))
