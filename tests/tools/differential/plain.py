"""Trains and evaluates a generated program with plain PyTorch. It uses none of Lepton's code.

Each departure from the usual loop is in the table of docs/reference/topics/programs.md.
"""

import copy
import json
from types import SimpleNamespace

import numpy as np
import safetensors.torch
import torch
from sklearn import metrics
from torch import nn
from torch.nn import functional
from torch.utils.data import default_collate

from tests.tools.differential.cases import CLASSES

BUFFER, VARIANCE, BUFFER_SCALE = " / 1024", ", logarithm / 1024", 1024


class PlainLoop:
    """A program with its model, which lives on between rounds."""

    def __init__(self, case, model_file):
        """A table's features are standardized with the means and scales in `model_file`."""
        self._case, self._training = case, case.recipe["training"]
        variables = {}
        exec(case.recipe["model"]["source"], variables)
        self.program = SimpleNamespace(**variables)
        outputs = len(CLASSES) if case.has["label"] == "classes" else 1
        self._config = {"trace": case.trace, "seed": case.recipe["seed"], "outputs": outputs}
        self.model = self.program.build_model(self._config)
        for layer in self.model.modules():
            if isinstance(layer, nn.BatchNorm1d) and layer.affine and not layer.weight.requires_grad:
                layer.eval().train = lambda _mode=True: None
        self.model.train()
        self._frozen = {name: value.clone() for name, value in self.model.named_parameters() if not value.requires_grad}
        self.examples = [self.program.read_example(row) for row in case.rows]
        if case.has["source"] == "table":
            scaling = _metadata(model_file)["numeric"]
            for (x, _), row in zip(self.examples, case.rows, strict=True):
                x.copy_(torch.tensor([(row[name] - one["mean"]) / one["scale"] for name, one in _inputs(scaling)]))

    def train(self, base_file, number, batches, training_rows):
        """Train round `number` on these lists of rows. Returns the tensors under the names of the model file."""
        base = self.load(base_file)
        rate = self._training["learning_rate"] * self._training["learning_rate_decay"] ** number
        # A 16-bit parameter has a float32 master copy.
        parameters = {name: value for name, value in self.model.named_parameters() if value.requires_grad}
        masters = {name: base[name].clone() for name, value in parameters.items() if value.dtype == torch.bfloat16}
        if hasattr(self.program, "train"):
            self.program.train(self.model, map(self.batch, batches), {"round": number, "learning_rate": rate})
            self.model.train()
            masters = {name: start + (parameters[name].float() - start.bfloat16()) for name, start in masters.items()}
        else:
            self._default_loop(parameters, masters, rate, batches, self._weights(training_rows))
        state = self.model.state_dict() | masters
        return {name: _encode(name, state[name.removesuffix(VARIANCE).removesuffix(BUFFER)]) for name in base}

    def lowest_variance(self, name, start, batch_count):
        """The encoded running variance after batches without any variance. 16-bit rounding can give a lower one."""
        momentum = self.model.get_submodule(name.rpartition(".")[0]).momentum
        decay = -np.inf if momentum is None else batch_count * np.log1p(-momentum)
        return start + decay / BUFFER_SCALE

    def load(self, file):
        tensors = safetensors.torch.load(file)
        saved = {name.removesuffix(VARIANCE).removesuffix(BUFFER): _decode(name, one) for name, one in tensors.items()}
        assert {name for name, value in self.model.named_parameters() if value.requires_grad} <= saved.keys()
        assert not self.model.load_state_dict(saved | self._frozen, strict=False).unexpected_keys
        return tensors

    def batch(self, rows):
        collate = self.program.longest_first if self._case.has["inputs"] == "sequence" else default_collate
        return collate([self.examples[row] for row in rows])

    @torch.no_grad()
    def predictions(self, rows):
        """Each row's prediction, computed alone."""
        model = self._evaluated()
        scores = torch.cat([self.program.scores_of(model, self.batch([row])[0]) for row in rows]).double()
        link = {"binary": torch.sigmoid, "classes": lambda scores: scores.softmax(1)}
        return link.get(self._case.has["label"], torch.clone)(scores).numpy()

    @torch.no_grad()
    def metrics(self, rows):
        label, predicted = self._case.has["label"], self.predictions(rows)
        actual = np.array([self._case.rows[row]["y"] for row in rows])
        found = {}
        if label is None:
            found["loss"] = self.program.loss(self._evaluated(), self.batch(rows)).item()
        elif label == "numeric":
            found["r_squared"] = metrics.r2_score(actual, predicted)
            found["mean_error"] = metrics.mean_absolute_error(actual, predicted)
        else:
            columns = np.stack([1 - predicted, predicted], 1) if label == "binary" else predicted
            found["log_loss"] = metrics.log_loss(actual, columns, labels=range(columns.shape[1]))
            found["accuracy"] = metrics.accuracy_score(actual, columns.argmax(1))
            if len(present := set(actual)) > 1:
                found["auc"] = np.mean([metrics.roc_auc_score(actual == one, columns[:, one]) for one in present])
        if hasattr(self.program, "evaluate"):
            found["gap"] = self.program.evaluate(self._evaluated(), [self.batch(rows)], {})["gap"].item()
        return found

    def _evaluated(self):
        return copy.deepcopy(self.model).eval()

    def _default_loop(self, parameters, masters, rate, batches, weights):
        training, updated = self._training, parameters | masters
        groups = [
            {"params": [value], "weight_decay": 0 if "bias" in name else training["weight_decay"]}
            for name, value in updated.items()
        ]
        if training["optimiser"] == "sgd":
            optimizer = torch.optim.SGD(groups, lr=rate, momentum=training["momentum"])
        else:
            optimizer = torch.optim.AdamW(groups, lr=rate)
        anchors = {name: value.detach().clone() for name, value in parameters.items()}
        for rows in batches:
            self.model.zero_grad()
            self._loss(rows, weights).backward()
            with torch.no_grad():
                for name, value in parameters.items():
                    if value.grad is not None and "proximal_mu" in training:
                        value.grad.add_(value - anchors[name], alpha=training["proximal_mu"])
                    if name in masters:
                        masters[name].grad = None if value.grad is None else value.grad.float()
                optimizer.step()
                for name, master in masters.items():
                    parameters[name].copy_(master)

    def _loss(self, rows, weights):
        inputs, targets = self.batch(rows)
        if hasattr(self.program, "loss"):
            return self.program.loss(self.model, (inputs, targets))
        scores, options = (
            self.program.scores_of(self.model, inputs),
            {"reduction": "mean" if weights is None else "none"},
        )
        if self._case.has["label"] == "classes":
            loss = functional.cross_entropy(scores, targets, **options)
        elif self._case.has["label"] == "binary":
            positive = torch.tensor(self._training.get("positive_weight", 1.0))
            loss = functional.binary_cross_entropy_with_logits(scores, targets, pos_weight=positive, **options)
        else:
            loss = functional.mse_loss(scores, targets, **options)
        # `rows` are in the order in which the model got them, so collating them again doesn't move them.
        return loss if weights is None else (loss * weights[rows]).mean()

    def _weights(self, training_rows):
        """Each row's weight, where those of the training rows have a mean of 1."""
        by_class, column = self._training.get("class_weights", {}), self._case.recipe.get("weight")
        if not by_class and column is None:
            return None
        weights = np.array([row.get(column, 1.0) * by_class.get(str(row["y"]), 1.0) for row in self._case.rows])
        return torch.tensor(weights / weights[training_rows].mean(), dtype=torch.float32)


def _metadata(file):
    header = json.loads(file[8 : 8 + int.from_bytes(file[:8], "little")])
    (text,) = header["__metadata__"].values()
    return json.loads(text)


def _inputs(scaling):
    return [(name, scaling[name]) for name in sorted(scaling) if name != "y"]


def _decode(name, value):
    if name.endswith(VARIANCE):
        return (value * BUFFER_SCALE).exp()
    return value * BUFFER_SCALE if name.endswith(BUFFER) else value


def _encode(name, value):
    value = value.detach().float().clone()
    if name.endswith(VARIANCE):
        return value.log() / BUFFER_SCALE
    return value / BUFFER_SCALE if name.endswith(BUFFER) else value
