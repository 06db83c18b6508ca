import numpy as np
from flwr.app import ConfigRecord
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp


class LogisticClient(NumPyClient):
    def __init__(self, context):
        self.node, self.state = context.node_config, context.state

    def errors(self, parameters, part):
        share = slice(self.node["partition-id"], None, self.node["num-partitions"])
        with np.load(self.node["data-path"]) as data:
            inputs, labels = data[f"x_{part}"][share], data[f"y_{part}"][share]
        return inputs, 1 / (1 + np.exp(-inputs @ parameters[0] - parameters[1])) - labels

    def fit(self, parameters, config):
        # One more step in each round, so that the result depends on the context's state.
        steps = self.state.config_records.get("local", {"steps": 0})["steps"] + 1
        self.state["local"] = ConfigRecord({"steps": steps})
        for _ in range(steps):
            inputs, errors = self.errors(parameters, "train")
            gradients = inputs.T @ errors / len(errors), errors.mean()
            parameters = [value - config["lr"] * step for value, step in zip(parameters, gradients, strict=True)]
        return parameters, len(errors), {}

    def evaluate(self, parameters, config):
        errors = np.abs(self.errors(parameters, "test")[1])
        return float(-np.log1p(-errors).mean()), len(errors), {"accuracy": float((errors < 0.5).mean())}


def client_fn(context):
    return LogisticClient(context).to_client()


app = ClientApp(client_fn)
