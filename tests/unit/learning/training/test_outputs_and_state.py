"""Outputs and state that a program's tensors don't describe by their shapes or names alone."""

import io
import json

import pytest
import torch
from torch import nn

from node.base.ml.ports import LearnerError
from node.learning.evaluation.baseline import train_baseline
from node.learning.evaluation.predict import predict
from node.learning.evaluation.scoring import report_on
from node.learning.export.state_dict import write_state_dict
from node.learning.spec.job import JobSpec
from node.learning.spec.preprocessing import pooled_layers, write_preprocessing
from node.learning.spec.statistics import Scaling
from node.learning.training.flat_vector import dump
from node.learning.training.initial_model import prepare_from
from node.learning.training.model import load
from node.learning.training.start_model import with_start_file
from node.learning.training.state_file import to_torch_format
from tests.unit.learning.training.test_versions import _process_for_programs, recipe  # noqa: F401


def state_of(model):
    return torch.load(io.BytesIO(to_torch_format(write_state_dict(model))))


@pytest.mark.parametrize(("version", "pooled"), [(2, [3, 5]), (3, [5])])
def test_instance_norm_statistics_are_not_pooled(version, pooled):
    source = "build_model = lambda _: nn.Sequential(nn.InstanceNorm1d(3, track_running_stats=True), nn.BatchNorm1d(5))"
    job, start = with_start_file(JobSpec.parse(recipe(source, label=None)).recipe, version)

    preprocessing, initial = prepare_from(job, Scaling({}, {}), start)

    assert [layer.channels for layer in pooled_layers(write_preprocessing(preprocessing))] == pooled
    assert load(preprocessing, initial)[0].running_var.tolist() == [1, 1, 1]
    assert dump(preprocessing, load(preprocessing, initial)) == initial


def test_an_rnns_state_stays_with_its_example_if_the_batch_has_as_many_examples_as_layers(tmp_path):
    source = """
X = torch.linspace(-1, 1, 36).reshape(12, 3, 1)
build_model = lambda config: nn.GRU(1, 4, num_layers=2, batch_first=True)
load_data = lambda path, config: list(X)
loss = lambda model, batch: model(batch)[0].square().mean()
"""
    fields = json.loads(recipe(source, label=None))
    fields["training"]["batch_rows"] = 2
    model = train_baseline(json.dumps(fields).encode(), [tmp_path], 1)
    plain = nn.GRU(1, 4, num_layers=2, batch_first=True)
    plain.load_state_dict(state_of(model))
    _, states = plain(torch.linspace(-1, 1, 36).reshape(12, 3, 1))

    predicted = torch.stack([torch.as_tensor(state).reshape(2, 4) for _, state in predict(model, tmp_path)], 1)

    torch.testing.assert_close(predicted, states)


def test_metrics_skip_a_masks_void_elements(tmp_path):
    source = """
X = torch.linspace(-1, 1, 160).reshape(40, 1, 4)
build_model = lambda config: nn.Conv1d(1, 3, 1)
load_data = lambda path, config: (X, torch.tensor([[0, 1, 2, 255]] * 40))
loss = lambda model, batch: nn.functional.cross_entropy(model(batch[0]), batch[1], ignore_index=255)
"""
    label = {"kind": "categorical", "name": "y", "categories": ["a", "b", "c"]}
    model, plain = train_baseline(recipe(source, label=label), [tmp_path], 1), nn.Conv1d(1, 3, 1)
    plain.load_state_dict(state_of(model))
    scores, targets = plain(torch.linspace(-1, 1, 160).reshape(40, 1, 4)), torch.tensor([[0, 1, 2, 255]] * 40)

    expected = nn.functional.cross_entropy(scores, targets, ignore_index=255)

    assert report_on(model, tmp_path).metrics["log_loss"].value == pytest.approx(expected.item(), abs=1e-5)


def test_extra_state_is_exported_if_json_can_express_it(tmp_path):
    source = """
class Net(nn.Linear):
    get_extra_state = lambda self: STATE
    set_extra_state = lambda self, state: None

build_model = lambda config: Net(1, 1)
"""
    model = train_baseline(recipe(source.replace("STATE", "{'temperature': 2.0}")), [tmp_path], 1)
    assert state_of(model)["_extra_state"] == {"temperature": 2.0}

    model = train_baseline(recipe(source.replace("STATE", "{1: (2, 3)}")), [tmp_path], 1)
    with pytest.raises(LearnerError, match="Cannot export `_extra_state`"):
        state_of(model)
