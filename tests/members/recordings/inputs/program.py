from torch import nn


def build_model(config):
    model = nn.Linear(config["inputs"], config["outputs"])
    nn.init.zeros_(model.weight)
    nn.init.zeros_(model.bias)
    return model
