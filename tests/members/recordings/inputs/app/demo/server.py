import numpy as np
from flwr.common import ndarrays_to_parameters
from flwr.server import ServerAppComponents, ServerConfig
from flwr.server.strategy import FedAvg
from flwr.serverapp import ServerApp


def server_fn(context):
    strategy = FedAvg(initial_parameters=ndarrays_to_parameters([np.zeros(2, np.float32)]))
    return ServerAppComponents(strategy=strategy, config=ServerConfig(2))


app = ServerApp(server_fn=server_fn)
