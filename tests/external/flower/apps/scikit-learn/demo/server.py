import time

import numpy as np
from flwr.app import ArrayRecord
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import FedAvg

app = ServerApp()


@app.main()
def main(grid, context):
    strategy, times = FedAvg(min_train_nodes=4, min_available_nodes=4), []
    arrays, rounds = ArrayRecord([np.zeros((1, 8)), np.zeros(1)]), context.run_config["rounds"]
    result = strategy.start(grid, arrays, rounds, evaluate_fn=lambda *_: times.append(time.time()))
    np.savez(context.run_config["result"], times=times, **{key: array.numpy() for key, array in result.arrays.items()})
