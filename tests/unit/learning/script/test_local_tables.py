"""The tables that stay at a member start afresh on other data, and its other local state carries over."""

import safetensors.torch
import torch
from torch import nn

from node.learning.script.kept import KeptState
from node.learning.script.local_data import trained_on
from node.learning.script.local_tables import LocalTables
from node.learning.script.site import Site
from node.learning.script.tensors import ModelTensors


def build(value):
    model = nn.ModuleDict({"shared": nn.Linear(1, 1), "head": nn.Linear(1, 1), "persons": nn.Embedding(3, 1)})
    model.register_buffer("memory", torch.zeros(20))
    personal = nn.Sequential(nn.Embedding(3, 1), nn.Linear(1, 1))
    parameters = [*model.parameters(), *personal.parameters()]
    for parameter in parameters:
        nn.init.constant_(parameter, value)
    tensors = ModelTensors(model, ["head.*", "persons.*", "memory"])
    optimizer = torch.optim.SGD(parameters, lr=0, momentum=0.5)
    return tensors, personal, optimizer, LocalTables(model, tensors.excluded(), [personal])


def test_only_tables_and_their_optimizer_state_start_afresh():
    old, old_personal, old_optimizer, _ = build(1.0)
    sum(parameter.sum() for parameter in old_optimizer.param_groups[0]["params"]).backward()
    old_optimizer.step()
    kept = KeptState([old_personal, old_optimizer]).save((1, 2))
    new, personal, optimizer, tables = build(0.0)
    names = tables.embeddings()

    KeptState([personal, optimizer]).restore(kept, (3, 4), tables.tensors(names))
    new.load(bytes(old.averaged()), old.local("january"), afresh=names)

    assert (names, tables.bare()) == (["persons.weight", "keep[0].0.weight"], ["memory"])
    layers = [new.model["persons"], personal[0], new.model["head"], personal[1]]
    assert [layer.weight.max().item() for layer in layers] == [0, 0, 1, 1]
    assert [layer.weight in optimizer.state for layer in layers] == [False, False, True, True]


def test_tables_are_foreign_unless_they_were_trained_on_this_data():
    tensors, *_ = build(0.0)

    def foreign(local, **fields):
        return Site(local=local, tables=("persons.weight",), data="february", **fields).foreign_tables()

    assert foreign(tensors.local("february"), first_round=3) == ()
    assert foreign(tensors.local("january"), first_round=3) == foreign(tensors.local("january")) == ("persons.weight",)
    # Release 0.8.0 recorded no digest.
    assert foreign(tensors.local(), first_round=3, model_round=2) == ("persons.weight",)
    assert foreign(tensors.local(), first_round=3, model_round=3) == foreign(tensors.local(), model_round=1) == ()


def test_digest_is_recorded_even_without_excluded_tensors():
    local = ModelTensors(nn.Linear(1, 1), []).local("january")

    assert (trained_on(local), safetensors.torch.load(local)) == ("january", {})
