import numpy as np
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from sklearn.linear_model import SGDClassifier
from sklearn.metrics import log_loss

app = ClientApp()


def load(message, context, part):
    model = SGDClassifier("log_loss", learning_rate="constant", eta0=0.01, shuffle=False)
    model.classes_ = np.arange(2)
    model.coef_, model.intercept_ = message.content["arrays"].to_numpy_ndarrays()
    share = slice(context.node_config["partition-id"], None, context.node_config["num-partitions"])
    with np.load(context.node_config["data-path"]) as data:
        return model, data[f"x_{part}"][share], data[f"y_{part}"][share]


@app.train()
def train(message, context):
    model, inputs, labels = load(message, context, "train")
    for _ in range(context.run_config["epochs"]):
        model.partial_fit(inputs, labels)
    arrays, metrics = ArrayRecord([model.coef_, model.intercept_]), MetricRecord({"num-examples": len(labels)})
    return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message, context):
    model, inputs, labels = load(message, context, "test")
    scores = {"log_loss": log_loss(labels, model.predict_proba(inputs)), "accuracy": model.score(inputs, labels)}
    return Message(RecordDict({"metrics": MetricRecord({**scores, "num-examples": len(labels)})}), reply_to=message)
