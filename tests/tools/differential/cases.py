"""Draws a program, its job and its data from a seed."""

import csv
import random
from dataclasses import dataclass
from pathlib import Path

ROUNDS = 3
CLASSES = ["0", "1", "2"]
_TEMPLATE = Path(__file__).with_name("template.py").read_text()
_LAYERS = [
    *("adapter", "batch norm", "cumulative batch norm", "dropout", "frozen batch norm", "frozen block", "layer norm"),
    *("running scale", "sometimes", "spectral norm", "tied", "weight norm"),
]


@dataclass(frozen=True)
class Case:
    has: dict
    """The program's features."""
    recipe: dict
    rows: list
    data: Path
    trace: Path
    """Where the model notes the mode and the examples of each forward pass."""


def draw(seed, folder):
    """Write the case's data to the folder."""
    rng = random.Random(seed)
    has = _features(rng)
    rows = [_row(rng, index, has["label"]) for index in range(rng.randrange(55, 75))]
    data, trace = folder / f"rows-{seed}.csv", folder / f"trace-{seed}.jsonl"
    with data.open("w", newline="") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)
    return Case(has, _recipe(rng, has, trace), rows, data, trace)


def _features(rng):
    source = rng.choice(["table", "table", "pairs", "dataset", "loader", "loader", "loader", "loader", "stream"])
    inputs = rng.choice({"table": ["dense"], "pairs": ["dense", "dict"]}.get(source, ["dense", "dict", "sequence"]))
    label = rng.choice(["binary", "classes", "numeric", *([] if source == "table" else [None])])
    functions = {name for name in ("loss", "predict", "evaluate", "train") if rng.random() < 0.3}
    if label is None or "predict" in functions:
        functions |= {"loss", "predict"}
    if inputs == "sequence" and source != "loader":
        functions.add("collate")
    if source in ("dataset", "loader") and rng.random() < 0.3:
        functions.add("group_ids")
    order = rng.choice(["shuffled", "sequential", "reversed", "weighted", "batch sampler"])
    order = order if source == "loader" else "sequential" if source == "stream" else "shuffled"
    return {
        "source": source,
        "inputs": inputs,
        "label": label,
        "functions": sorted(functions),
        "order": order,
        "drop last": source == "loader" and order != "batch sampler" and rng.random() < 0.5,
        "workers": rng.choice([None] * 8 + ["fresh", "persistent"]) if source == "loader" else None,
        "dtype": rng.choice(["float32"] * 4 + ["float64", "bfloat16"]),
        "layers": rng.sample(_LAYERS, rng.randrange(1, 5)),
        "frozen constant": rng.random() < 0.4,
        "frozen rnn": rng.random() < 0.3,
        "max norm": rng.choice([None, 1.0]),
        "built in eval mode": rng.random() < 0.3,
    }


def _row(rng, index, label):
    x = [index / 32 - 1, *(round(rng.gauss(0, 1), 3) for _ in range(3))]
    if label in ("binary", "classes"):
        y = index % (2 if label == "binary" else len(CLASSES))
        x[1] += y
    else:
        y = round(3 + x[1] + rng.gauss(0, 0.3), 3)
    tokens = " ".join(str(rng.randrange(1, 9)) for _ in range(rng.randrange(1, 6)))
    features = {f"x{position}": value for position, value in enumerate(x)}
    return {**features, "tokens": tokens, "y": y, "w": round(rng.uniform(0.5, 2), 2), "group": f"g{index // 2}"}


def _recipe(rng, has, trace):
    optimiser = rng.choice(["sgd", "adam"])
    training = {
        "epochs": rng.choice([1, 2]),
        "batch_rows": rng.randrange(7, 17),
        "optimiser": optimiser,
        "learning_rate": rng.choice([0.001, 0.02]),
        "learning_rate_decay": rng.choice([1.0, 0.8]),
        "weight_decay": rng.choice([0.0, 0.1]),
        "momentum": rng.choice([0.0, 0.5]) if optimiser == "sgd" else 0.0,
    }
    source = _TEMPLATE.replace("HAS = {}", f"HAS = {has!r}")
    model = {"kind": "program", "source": source, "config": {"trace": str(trace)}}
    recipe = {"model": model, "training": training, "seed": rng.randrange(100), "reproducible": True}
    recipe["held_out"] = rng.random() < 0.8
    labels = {
        "binary": "y",
        "classes": {"kind": "categorical", "name": "y", "categories": CLASSES},
        "numeric": {"kind": "numeric", "name": "y"},
    }
    if has["label"] is not None:
        recipe["label"] = labels[has["label"]]
    if has["source"] == "table":
        recipe["columns"] = [{"kind": "numeric", "name": f"x{index}", "indicate_missing": False} for index in range(4)]
    if "train" not in has["functions"] and rng.random() < 0.2:
        training["proximal_mu"] = 0.5
    if not {"loss", "train"} & set(has["functions"]):
        if has["source"] == "table" and rng.random() < 0.5:
            recipe["weight"] = "w"
        if has["label"] == "classes" and rng.random() < 0.7:
            training["class_weights"] = {"0": 3.0, "2": 0.5}
        if has["label"] == "binary" and rng.random() < 0.5:
            training["positive_weight"] = 2.0
    return recipe
