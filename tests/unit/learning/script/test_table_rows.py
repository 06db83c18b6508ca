"""Which rows of a model's tables a member changes."""

import pytest
import safetensors.torch
import torch
from torch import nn, optim

from node.api.simulation.table_rows import exclusive_rows_warnings
from node.learning.script.table_rows import embedding_tables, row_warnings, watching_rows
from node.learning.spec.shared_tables import ROWS_FILE_VARIABLE

pytestmark = pytest.mark.tier("ci")

CUSTOMERS = torch.tensor([3, 17, 40])


class Recommender(nn.Module):
    def __init__(self, *, sparse=False):
        super().__init__()
        self.customers = nn.Embedding(50, 4, sparse=sparse)
        self.offsets = nn.Parameter(torch.zeros(50, 1))
        self.items = nn.Embedding(20, 4)
        self.kinds = nn.Embedding(2, 4)
        self.inactive = nn.Linear(4, 30)

    def forward(self, customers):
        vectors = self.customers(customers) + self.kinds.weight[0]
        scores = vectors @ self.items.weight.T + self.offsets[customers]
        return scores.square().mean() + self.inactive(vectors)[:, 0].mean()


def by_hand(model):
    for value in model.parameters():
        value.data -= 0.1 * value.grad


def changed_rows(model, step, customers=CUSTOMERS):
    with watching_rows(model, dict(model.named_parameters())) as masks:
        for customer in customers:
            model.zero_grad()
            model(customer[None]).backward()
            step()
    return masks


@pytest.mark.parametrize("kind", ["sgd", "sparse", "weight decay", "by hand"])
def test_only_rows_that_depend_on_the_data_count(kind):
    model = Recommender(sparse=kind == "sparse")
    steps = {
        "weight decay": optim.Adam(model.parameters(), 0.1, weight_decay=0.1).step,
        "by hand": lambda: by_hand(model),
    }

    masks = changed_rows(model, steps.get(kind, optim.SGD(model.parameters(), 0.1).step))

    assert {name: mask.nonzero().flatten().tolist() for name, mask in masks.items()} == {
        "customers.weight": CUSTOMERS.tolist(),
        "offsets": CUSTOMERS.tolist(),
        "items.weight": list(range(20)),
    }
    (warning,) = row_warnings(masks, is_alone=True)
    assert "3 of the 50 rows of customers.weight" in warning
    assert "`exclude`" in warning
    assert "items" not in warning


def test_draft_names_only_averaged_embeddings():
    model = Recommender()
    averaged = {name: value for name, value in model.named_parameters() if name != "customers.weight"}

    assert embedding_tables(model, averaged) == ["items.weight"]


@pytest.mark.parametrize(("others", "expected"), [([3, 17, 40], None), ([3, 5], "3 of the 4 trained rows of offsets")])
def test_simulation_counts_rows_that_one_site_changes(others, expected, tmp_path, monkeypatch):
    files = [tmp_path / "first", tmp_path / "second"]
    for file, customers in zip(files, (CUSTOMERS, torch.tensor(others)), strict=True):
        monkeypatch.setenv(ROWS_FILE_VARIABLE, str(file))
        model = Recommender()
        masks = changed_rows(model, optim.SGD(model.parameters(), 0.1).step, customers)
        assert row_warnings(masks, is_alone=False) == []

    warnings = exclusive_rows_warnings([*files, tmp_path / "absent"])

    assert "items.weight" in safetensors.torch.load_file(files[0])
    assert [expected in warning and "items" not in warning for warning in warnings] == [True] * (expected is not None)
