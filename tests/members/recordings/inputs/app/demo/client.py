import numpy as np
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp


class Client(NumPyClient):
    def fit(self, parameters, config):
        return [parameters[0] + np.array([0.25, 0.125], np.float32)], 64, {}

    def evaluate(self, parameters, config):
        return float(np.abs(parameters[0] - 1).sum()), 64, {}


def client_fn(context):
    open(context.node_config["data-path"]).close()
    return Client().to_client()


app = ClientApp(client_fn)
