"""Which of a model's tables its job must declare."""

import json

import pytest
import torch
from torch import nn

from node.base.findings.acceptance import acceptance_of
from node.base.ml.ports import LearnerError
from node.learning.program.embedding_tables import (
    bare_parameters,
    embedding_tables,
    trainable_parameters,
    watching_tables,
)
from node.learning.program.table_findings import table_findings
from node.learning.spec.job import JobSpec
from node.learning.spec.recipe import FILES_VARIABLE
from node.learning.spec.shared_tables import indexed_tables
from node.learning.training.start_model import build_start_file

pytestmark = pytest.mark.tier("ci")

PROGRAM = """\
import torch
from torch import nn

class Model(nn.Module):
    def __init__(self):
        super().__init__()
        self.items, self.offsets = nn.Embedding(20, 1), nn.Parameter(torch.zeros(50, 1))

    def forward(self, pairs):
        return self.offsets[pairs[:, 0]] + self.items(pairs[:, 1])

build_model = lambda config: Model()
load_data = lambda path, config: (torch.ones(20, 2, dtype=torch.long), torch.ones(20))
"""


class Recommender(nn.Module):
    def __init__(self):
        super().__init__()
        self.customers = nn.Embedding(50, 4)
        self.offsets = nn.Parameter(torch.zeros(50, 1))
        self.items = nn.EmbeddingBag(20, 4)
        self.frozen = nn.Embedding(20, 4).requires_grad_(False)
        self.kinds = nn.Embedding(2, 4)
        self.position_embedding = nn.Embedding(30, 4)
        self.head = nn.Linear(4, 50)

    def forward(self, customers):
        return self.head(self.customers(customers))


def test_only_averaged_tables_that_may_have_persons_count():
    model = Recommender()
    parameters = trainable_parameters(model)

    assert embedding_tables(model, parameters) == ["customers.weight", "items.weight"]
    assert bare_parameters(model, parameters) == ["offsets"]


@pytest.mark.parametrize(
    ("code", "is_table"),
    [
        ("self.offsets[customers]", True),
        ("offsets[batch[:, 0], :]", True),
        ("model['offsets'][customers]", True),
        ("F.embedding(customers, self.offsets)", True),
        ("self.offsets.index_select(0, customers)", True),
        ("self.offsets[:length]", False),
        ("self.offsets[:, columns]", False),
        ("self.offsets[None] + self.offsets[-1]", False),
        ("inputs @ self.offsets", False),
        ("def broken(", False),
    ],
)
def test_a_bare_parameter_is_a_table_if_the_code_looks_up_its_rows(code, is_table):
    assert indexed_tables(["model.offsets"], {"train.py": code}) == ["model.offsets"] * is_table


def test_tables_of_a_model_that_other_code_builds_are_matched_by_their_values():
    arrays = {str(index): value.clone() for index, value in enumerate(Recommender().state_dict().values())}

    with watching_tables(arrays) as names:
        model = Recommender()
        model.load_state_dict(dict(zip(model.state_dict(), arrays.values(), strict=True)))
        model(torch.tensor([3]))

    # The head has the shape of the customers' table.
    assert [list(model.state_dict())[int(name)] for name in names] == ["customers.weight", "items.weight"]


def program_recipe(tables):
    model = {"kind": "program", "source": PROGRAM, "config": {"tables": tables}}
    training = {"epochs": 1, "batch_rows": 10, "optimiser": "sgd", "learning_rate": 0.1}
    return JobSpec.parse(json.dumps({"label": "y", "model": model, "training": training, "seed": 0}).encode()).recipe


def test_a_program_is_proposed_and_approved_only_with_its_tables_declared(tmp_path, monkeypatch):
    monkeypatch.setenv(FILES_VARIABLE, str(tmp_path))
    partly, fully = program_recipe(["items.weight"]), program_recipe(["items.weight", "offsets"])

    with pytest.raises(LearnerError, match="embedding table offsets, which is not declared"):
        build_start_file(partly, is_proposal=True)

    assert [acceptance_of(note) for note in table_findings(partly)] == ["shared-table:offsets"]
    assert table_findings(fully) == []
    assert build_start_file(fully, is_proposal=True)
