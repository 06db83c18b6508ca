"""A program with every feature that the differential test combines. `cases` fills in `HAS`."""

import csv
import json
from pathlib import Path

import torch
from torch import nn
from torch.nn import functional
from torch.utils import data

HAS = {}
WIDTH = 6
TOKENS = 9
DTYPE = getattr(torch, HAS["dtype"])
KEPT = {}


class MergingAdapter(nn.Linear):
    """A low-rank adapter that `eval()` adds to the frozen weight, and `train()` subtracts again."""

    def __init__(self):
        super().__init__(WIDTH, WIDTH, bias=False)
        self.weight.requires_grad_(False)
        self.down, self.up = nn.Parameter(torch.randn(2, WIDTH) / 2), nn.Parameter(torch.zeros(WIDTH, 2))
        self.is_merged = False

    def train(self, mode=True):
        super().train(mode)
        if mode == self.is_merged:
            self.weight.data += (-1 if mode else 1) * (self.up @ self.down).detach()
            self.is_merged = not mode

    def forward(self, values):
        return super().forward(values) + (0 if self.is_merged else values @ self.down.T @ self.up.T)


class Sometimes(nn.Linear):
    """Has no gradient in some batches."""

    is_used = True

    def forward(self, values):
        return values + super().forward(values) if self.is_used else values


class RunningScale(nn.Module):
    """Keeps a count and tiny running values in buffers."""

    def __init__(self):
        super().__init__()
        self.register_buffer("count", torch.zeros(()))
        self.register_buffer("size", torch.zeros(WIDTH))

    def forward(self, values):
        if self.training:
            self.count += 1
            self.size.lerp_(values.detach().abs().mean(0) / 1000, 0.2)
        return values * (1 + 1000 * self.size)


def frozen_batch_norm():
    layer = nn.BatchNorm1d(WIDTH).requires_grad_(False)
    layer.running_mean.normal_()
    return layer


def tied():
    first, second = nn.Linear(WIDTH, WIDTH, bias=False), nn.Linear(WIDTH, WIDTH)
    second.weight = first.weight
    return nn.Sequential(first, nn.Tanh(), second)


LAYERS = {
    "adapter": MergingAdapter,
    "batch norm": lambda: nn.BatchNorm1d(WIDTH),
    "cumulative batch norm": lambda: nn.BatchNorm1d(WIDTH, momentum=None, affine=False),
    "dropout": lambda: nn.Dropout(0.3),
    "frozen batch norm": frozen_batch_norm,
    "frozen block": lambda: nn.Sequential(nn.Linear(WIDTH, WIDTH), nn.Dropout(0.2)).requires_grad_(False),
    "layer norm": lambda: nn.LayerNorm(WIDTH),
    "running scale": RunningScale,
    "sometimes": lambda: Sometimes(WIDTH, WIDTH),
    "spectral norm": lambda: nn.utils.parametrizations.spectral_norm(nn.Linear(WIDTH, WIDTH)),
    "tied": tied,
    "weight norm": lambda: nn.utils.parametrizations.weight_norm(nn.Linear(WIDTH, WIDTH)),
}


class Net(nn.Module):
    def __init__(self, config):
        super().__init__()
        self.trace = config["trace"]
        self.first = nn.Linear(4, WIDTH)
        if HAS["frozen constant"]:
            self.temperature = nn.Parameter(torch.tensor(1.5), requires_grad=False)
        if HAS["inputs"] == "sequence":
            self.embedding = nn.Embedding(TOKENS, 3, padding_idx=0, max_norm=HAS["max norm"])
            self.rnn = nn.GRU(3, WIDTH, num_layers=2, dropout=0.2, batch_first=True)
            self.rnn.requires_grad_(not HAS["frozen rnn"])
        self.layers = nn.ModuleList(LAYERS[name]() for name in HAS["layers"])
        self.layers.to(DTYPE)
        self.first.to(DTYPE)
        self.head = nn.Linear(WIDTH, config["outputs"])

    def forward(self, x, offset=0, tokens=None, lengths=None):
        # The first feature identifies an example. Dropout gets the same mask wherever a batch is the same.
        keys = x[:, 0].tolist()
        with Path(self.trace).open("a") as trace:
            print(json.dumps([self.training, keys]), file=trace)
        number = sum(round(abs(key) * 1000) for key in keys)
        if self.training:
            torch.manual_seed(number)
        hidden = self.first((x + offset).to(DTYPE)).tanh()
        if tokens is not None:
            packed = nn.utils.rnn.pack_padded_sequence(self.embedding(tokens), lengths.cpu(), batch_first=True)
            hidden = hidden + self.rnn(packed)[1][-1].to(DTYPE)
        for layer in self.layers:
            if isinstance(layer, Sometimes):
                layer.is_used = not self.training or number % 2 == 0
            hidden = layer(hidden).tanh()
        scores = self.head(hidden.float()) / getattr(self, "temperature", 1)
        return {"scores": scores} if "predict" in HAS["functions"] else scores


def build_model(config):
    torch.manual_seed(config["seed"])
    model = Net(config)
    return model.eval() if HAS["built in eval mode"] else model


def read_example(row):
    x = torch.tensor([float(row[f"x{index}"]) for index in range(4)])
    target = int(row["y"]) if HAS["label"] == "classes" else torch.tensor(float(row["y"]))
    if HAS["inputs"] == "dense":
        return x, target
    if HAS["inputs"] == "dict":
        return {"x": x, "offset": torch.tensor([float(row["w"])])}, target
    return {"x": x, "tokens": torch.tensor([int(token) for token in row["tokens"].split()])}, target


def longest_first(examples):
    examples = sorted(examples, key=lambda example: (-len(example[0]["tokens"]), float(example[0]["x"][0])))
    tokens = [inputs["tokens"] for inputs, _ in examples]
    inputs = {
        "x": torch.stack([inputs["x"] for inputs, _ in examples]),
        "tokens": nn.utils.rnn.pad_sequence(tokens, batch_first=True),
        "lengths": torch.tensor([len(one) for one in tokens]),
    }
    return inputs, data.default_collate([target for _, target in examples])


class Examples(data.Dataset):
    def __init__(self, path):
        with Path(path).open() as file:
            self.rows = list(csv.DictReader(file))

    def __len__(self):
        return len(self.rows)

    def __getitem__(self, index):
        return read_example(self.rows[index])


class Stream(data.IterableDataset):
    def __init__(self, path):
        self.path = path

    def __iter__(self):
        with Path(self.path).open() as file:
            yield from map(read_example, csv.DictReader(file))


def loader_of(examples):
    count, options = len(examples), {"batch_size": 3, "drop_last": HAS["drop last"]}
    if HAS["order"] == "shuffled":
        options["shuffle"] = True
    elif HAS["order"] == "reversed":
        options["sampler"] = range(count - 1, -1, -1)
    elif HAS["order"] == "weighted":
        options["sampler"] = data.WeightedRandomSampler([index % 4 for index in range(count)], count)
    elif HAS["order"] == "batch sampler":
        options = {"batch_sampler": [list(range(start, count, 5)) for start in range(5)]}
    if HAS["workers"]:
        options |= {"num_workers": 1, "persistent_workers": HAS["workers"] == "persistent"}
    return data.DataLoader(examples, collate_fn=longest_first if HAS["inputs"] == "sequence" else None, **options)


if HAS["source"] != "table":

    def load_data(path, config):
        examples = Examples(path)
        if HAS["source"] == "pairs":
            return tuple(data.default_collate([examples[index] for index in range(len(examples))]))
        if HAS["source"] == "loader":
            return loader_of(examples)
        return Stream(path) if HAS["source"] == "stream" else examples


if "collate" in HAS["functions"]:

    def collate(examples):
        return longest_first(examples)


if "group_ids" in HAS["functions"]:

    def group_ids(examples, config):
        return [row["group"] for row in getattr(examples, "dataset", examples).rows]


def scores_of(model, inputs):
    outputs = model(**inputs) if isinstance(inputs, dict) else model(inputs)
    scores = outputs["scores"] if isinstance(outputs, dict) else outputs
    return scores if HAS["label"] == "classes" else scores[:, 0]


def own_loss(model, batch):
    scores, targets = scores_of(model, batch[0]), batch[1]
    if HAS["label"] == "classes":
        return functional.cross_entropy(scores, targets, label_smoothing=0.1)
    if HAS["label"] == "binary":
        return functional.soft_margin_loss(scores, 2 * targets - 1)
    return functional.huber_loss(scores, targets, delta=2.0)


if "loss" in HAS["functions"]:

    def loss(model, batch):
        return own_loss(model, batch)


if "predict" in HAS["functions"]:

    def predict(model, batch):
        return scores_of(model, batch[0])


if "evaluate" in HAS["functions"]:

    def evaluate(model, batches, config):
        pairs = [(scores_of(model, inputs), targets) for inputs, targets in batches]
        gaps = [scores.reshape(len(targets), -1)[:, 0] - targets for scores, targets in pairs]
        return {"gap": torch.cat(gaps).abs().mean()}


if "train" in HAS["functions"]:

    def train(model, batches, config):
        if "optimizer" not in KEPT:
            KEPT["optimizer"] = torch.optim.SGD(model.parameters(), lr=1, momentum=0.5)
        optimizer = KEPT["optimizer"]
        optimizer.param_groups[0]["lr"] = config["learning_rate"] / config["round"]
        model.train()
        for batch in batches:
            optimizer.zero_grad()
            value = own_loss(model, batch)
            value.backward()
            nn.utils.clip_grad_norm_(model.parameters(), 1.0)
            optimizer.step()
        model.eval()
        return value.item()
