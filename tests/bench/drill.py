"""A worker that performs one member's local training whenever it is told to.

Run as `python -m tests.bench.drill ORG MODEL DATA` by `Crew`. Imports torch.
"""

import asyncio
import os
import sys
import time
from pathlib import Path

import torch
import uvloop

from node.learning.data.examples import read_rows
from node.learning.data.features import features_of
from node.learning.spec.modelfile import open_model
from node.learning.spec.preprocessing import read_preprocessing
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.training.model import train
from tests.bench.crew import Worker

MODULE = "tests.bench.drill"


async def _run(org: str, model: Path, data: Path) -> None:
    worker = await Worker.open()
    torch.set_num_threads(1)
    os.environ[FILES_VARIABLE] = str(data.parent)
    preparation, base = open_model(await asyncio.to_thread(model.read_bytes))
    plan = read_preprocessing(preparation)
    rows = read_rows(plan.recipe, data, labelled=True)
    assert rows.labels is not None, "labelled rows have labels"
    features = features_of(plan, rows)
    worker.say({"ready": org})
    while (message := await worker.hear()) is not None:
        train(
            plan,
            base,
            features,
            rows.labels,
            training_round=message["go"],
            stream=org,
            progress=lambda _line: None,
        )
        worker.say({"ended": time.monotonic()})


if __name__ == "__main__":
    uvloop.run(_run(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3])))
