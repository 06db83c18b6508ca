import numpy as np
import torch
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from torch.nn.functional import cross_entropy

from demo.model import network

app = ClientApp()


def load(message, context, part):
    model = network()
    model.load_state_dict(message.content["arrays"].to_torch_state_dict())
    share = slice(context.node_config["partition-id"], None, context.node_config["num-partitions"])
    with np.load(context.node_config["data-path"]) as data:
        return model, torch.tensor(data[f"x_{part}"][share]).float(), torch.tensor(data[f"y_{part}"][share])


@app.train()
def train(message, context):
    model, inputs, labels = load(message, context, "train")
    config, start = message.content["config"], [value.detach().clone() for value in model.parameters()]
    optimizer = torch.optim.SGD(model.parameters(), config["lr"] / config["server-round"])
    for batch, targets in zip(inputs.split(20), labels.split(20), strict=True):
        drift = sum((value - first).square().sum() for value, first in zip(model.parameters(), start, strict=True))
        loss = cross_entropy(model(batch), targets) + config["proximal-mu"] / 2 * drift
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    metrics = MetricRecord({"train_loss": loss.item(), "num-examples": len(labels)})
    return Message(RecordDict({"arrays": ArrayRecord(model.state_dict()), "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message, context):
    model, inputs, labels = load(message, context, "test")
    logits = model.eval()(inputs)
    scores = {
        "eval_loss": cross_entropy(logits, labels).item(),
        "eval_acc": (logits.argmax(1) == labels).float().mean().item(),
    }
    return Message(RecordDict({"metrics": MetricRecord({**scores, "num-examples": len(labels)})}), reply_to=message)
