import time

import numpy as np
from flwr.common import ndarrays_to_parameters
from flwr.server import ServerAppComponents, ServerConfig
from flwr.server.strategy import FedAvgM
from flwr.serverapp import ServerApp


def server_fn(context):
    config, times = context.run_config, []

    def save(server_round, arrays, _config):
        times.append(time.time())
        if server_round == config["rounds"]:
            np.savez(config["result"], times=times, **{str(index): array for index, array in enumerate(arrays)})

    strategy = FedAvgM(
        min_fit_clients=4,
        min_available_clients=4,
        server_momentum=0.5,
        initial_parameters=ndarrays_to_parameters([np.zeros(8), np.zeros(1)]),
        on_fit_config_fn=lambda server_round: {"lr": config["lr"] / server_round},
        evaluate_fn=save,
    )
    return ServerAppComponents(strategy=strategy, config=ServerConfig(config["rounds"]))


app = ServerApp(server_fn=server_fn)
