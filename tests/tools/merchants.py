"""Tables in which each member has its own merchants, a third of which have much more fraud."""

import json

import numpy as np

from node.learning.backends.scaling import local_scaling
from node.learning.data.table import read_rows
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import prepare
from node.learning.trees.local import train_locally
from node.learning.trees.table import table_of


def write_merchants(folder, member, counts, seed=0):
    """Write a file in which the member's merchant number `i` has `counts[i]` rows."""
    random = np.random.default_rng([seed, *member.encode()])
    numbers = np.repeat(np.arange(len(counts)), counts)
    frauds = random.random(len(numbers)) < np.where(numbers % 3, 0.05, 0.7)
    lines = (f"{member}-{number},{fraud:d}\n" for number, fraud in zip(numbers, frauds.tolist(), strict=True))
    (path := folder / f"{member}-{seed}.csv").write_text("merchant,fraud\n" + "".join(lines))
    return path


def merchant_recipe(listed=(), **settings):
    column = {"kind": "categorical", "name": "merchant", "categories": list(listed), "open": True}
    model = {"kind": "trees", "version": 2, "n_estimators": 1, "max_depth": 1, **settings}
    return JobSpec.parse(json.dumps({"label": "fraud", "columns": [column], "model": model, "seed": 0}).encode()).recipe


def train_on(recipe, paths):
    """The forest of members with these files, including the exchange of their categories."""
    members = [read_rows(recipe, path, labelled=True) for path in paths]
    preprocessing = prepare(recipe, local_scaling(recipe, members, is_protected=True))
    return train_locally(preprocessing, [table_of(recipe, rows) for rows in members])
