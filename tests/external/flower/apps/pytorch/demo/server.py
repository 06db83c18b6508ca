import time

import numpy as np
import torch
from flwr.app import ArrayRecord, ConfigRecord
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedProx

from demo.model import network

app = ServerApp()


@app.main()
def main(grid, context):
    torch.manual_seed(0)
    config, times = context.run_config, []
    result = FedProx(min_train_nodes=4, min_available_nodes=4, proximal_mu=0.5).start(
        grid,
        ArrayRecord(network().state_dict()),
        config["rounds"],
        train_config=ConfigRecord({"lr": config["optimizer.lr"]}),
        evaluate_fn=lambda *_: times.append(time.time()),
    )
    np.savez(config["result"], times=times, **{key: array.numpy() for key, array in result.arrays.items()})
