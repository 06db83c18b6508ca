"""`lepton.rounds`, with the worker's side played by the test."""

import io
import math
import os
import pickle
import random

import numpy as np
import pytest
import safetensors.torch
import torch
from torch import nn
from torch.ao.quantization import FakeQuantize

import lepton
from node.learning.program.seeding import seed_everything
from node.learning.script import session
from node.learning.script.environment import DATA_VARIABLE, WRAPPED_VARIABLE
from node.learning.script.layout import Layout
from node.learning.spec.variables import EVALUATION_VARIABLE, ROUNDS_VARIABLE
from node.learning.training.batchnorm import measured_progress
from tests.tools.adapters import AdaptedAttention

pytestmark = pytest.mark.tier("ci")


class Worker:
    """Queues requests, and collects the replies."""

    def __init__(self):
        self.requests, self.replies = [], []

    def send(self, action, tensors, local=b"", **fields):
        header = {"do": action, "secret_seeds": False, "first_round": 1, "is_alone": True, **fields}
        averaged = safetensors.torch.save({name: value.detach().float().clone() for name, value in tensors.items()})
        self.requests.append((header, [averaged, local]))

    def job(self, tensors, *numbers, **fields):
        for number in numbers:
            self.send("train", tensors, round=number, **fields)
        self.send("finish", tensors)

    @property
    def layout(self):
        return Layout.decode(self.replies[0][1][0])

    @property
    def updates(self):
        return [safetensors.torch.load(parts[0]) for header, parts in self.replies if "loss" in header]


@pytest.fixture
def worker(monkeypatch):
    worker = Worker()
    channel = session.Channel(
        iter(worker.requests),
        lambda header, parts: worker.replies.append((header, list(map(bytes, parts)))),
        os.getpid(),
    )
    monkeypatch.setattr(session, "channels", [channel])
    monkeypatch.setenv(DATA_VARIABLE, "/data/rows")
    monkeypatch.setenv(ROUNDS_VARIABLE, "9")
    yield worker
    seed_everything(0)


def floats(model):
    return {name: value.clone() for name, value in model.state_dict().items() if value.is_floating_point()}


def test_outside_a_job_it_counts_like_range(tmp_path):
    model, calls = nn.Linear(1, 1), []

    epochs = list(lepton.rounds(model, examples=5, default=3, start=1, evaluate=lambda: calls.append(1) or {"a": 1}))

    assert epochs == [1, 2, 3]
    assert [(epoch.number, epoch.total) for epoch in epochs] == [(1, 3), (2, 3), (3, 3)]
    assert len(calls) == 4
    assert (lepton.data_path(tmp_path), lepton.total_rounds(4)) == (tmp_path, 4)


def test_in_a_job_the_path_and_the_total_are_the_jobs(worker, tmp_path):
    assert (lepton.data_path("x"), lepton.data_path(None), lepton.total_rounds(4)) == ("/data/rows", "/data/rows", 9)
    assert lepton.data_path(tmp_path) == type(tmp_path)("/data/rows")


def test_a_continuations_batches_go_on_although_its_rounds_start_again(worker):
    model, stream = nn.Linear(1, 1), iter(range(100))
    worker.job(floats(model), 1, 2, data_offset=5)

    seen = {epoch: list(lepton.batches(stream, steps_per_round=2)) for epoch in lepton.rounds(model, examples=5)}

    assert seen == {0: [10, 11], 1: [12, 13]}


def test_a_checkpoint_with_the_round_opens():
    (epoch,), file = lepton.rounds(nn.Linear(1, 1), examples=5), io.BytesIO()
    torch.save({"epoch": epoch}, file)

    assert torch.load(io.BytesIO(file.getvalue())) == {"epoch": 0}
    assert b"node" not in pickle.dumps(epoch)


@pytest.mark.parametrize(
    ("has_peers", "loaded", "expected"), [(False, 0.5, 0.5 + 2.0**-21), (False, 0.25, 0.25), (True, 0.5, 0.5)]
)
def test_a_lone_member_continues_from_its_unrounded_parameters(has_peers, loaded, expected, worker):
    model, seen = nn.Linear(1, 1, bias=False), []
    worker.job({"weight": torch.tensor([[loaded]])}, 1, 2, is_alone=not has_peers)

    for _ in lepton.rounds(model, examples=5):
        seen.append(model.weight.item())
        nn.init.constant_(model.weight, 0.5 + 2.0**-21)

    assert [*seen, model.weight.item()] == [loaded, expected, loaded]


def test_the_state_is_loaded_in_place_before_each_round_and_at_the_end(worker, capsys):
    model, seen = nn.Linear(1, 1, bias=False), []
    weight = model.weight
    for number, value in ((4, 1.0), (4, 1.0), (6, 2.0)):
        worker.send("train", {"weight": torch.tensor([[value]])}, round=number)
    worker.send("finish", {"weight": torch.tensor([[3.0]])})

    for epoch in lepton.rounds(model, examples=5, evaluate=lambda: seen.append(weight.item()) or {"loss": 0}):
        weight.data += 0.5
        epoch.loss = torch.tensor(epoch.number / epoch.total)

    assert seen == [1, 1, 2, 3]
    assert model.weight is weight
    assert [update["weight"].item() for update in worker.updates] == [1.5, 1.5, 2.5]
    assert [header["loss"] for header, _ in worker.replies[1:4]] == pytest.approx([4 / 9, 4 / 9, 6 / 9])
    log = capsys.readouterr().err
    assert "starting at round 4" in log
    assert "round 6 follows round 4" in log


def draws():
    return torch.rand(1).item(), np.random.rand(), random.random()


@pytest.mark.parametrize("secret_seeds", [False, True])
def test_evaluation_leaves_modes_and_random_state_alone(worker, secret_seeds):
    model = nn.Sequential(nn.Linear(1, 1), nn.Dropout(), nn.BatchNorm1d(1).eval())

    def evaluate():
        assert not any(layer.training for layer in model.modules())
        torch.set_grad_enabled(False)
        return {"loss": sum(draws())}

    worker.send("evaluate", floats(model), secret_seeds=secret_seeds)
    worker.job(floats(model), 1)
    seed_everything(3)
    expected = draws()
    seed_everything(3)

    for _ in lepton.rounds(model, examples=5, evaluate=evaluate):
        assert [layer.training for layer in model.modules()] == [True, True, True, False]
        assert torch.is_grad_enabled()
        assert draws() == expected
    assert len(worker.updates) == 1


def test_secret_seeds_replace_those_of_the_script(worker):
    model = nn.Linear(1, 1)
    worker.job(floats(model), 1, secret_seeds=True)
    seed_everything(3)
    known = draws()
    seed_everything(3)

    (drawn,) = (draws() for _ in lepton.rounds(model, examples=5))

    assert not set(drawn) & set(known)


def test_each_tensor_is_averaged_local_or_frozen(worker):
    model = nn.ModuleDict({name: nn.Linear(2, 2, bias=False) for name in ("a", "tied", "frozen", "head", "out")})
    model["tied"].weight, model["out"].weight = model["a"].weight, model["head"].weight
    model["frozen"].requires_grad_(False)
    model.register_buffer("mean", torch.zeros(2))
    model.register_buffer("steps", torch.tensor(0))
    model.register_buffer("mask", torch.tensor([-torch.inf]))
    model.register_buffer("cache", torch.zeros(2), persistent=False)
    local = safetensors.torch.save({"head.weight": torch.ones(2, 2), "steps": torch.tensor(5)})
    worker.job({"a.weight": torch.eye(2), "mean": torch.ones(2)}, 1, local=local)

    for _ in lepton.rounds(model, examples=5, exclude="out.*"):
        model.steps += 1

    layout, kept = worker.layout, safetensors.torch.load(worker.replies[1][1][1])
    assert (layout.parameters, layout.buffers) == ({"a.weight": "float32[2, 2]"}, {"mean": "float32[2]"})
    assert (layout.excluded, layout.unaveraged) == (["head.weight"], ["steps", "mask"])
    assert layout.aliases == {"tied.weight": "a.weight", "out.weight": "head.weight"}
    assert worker.updates[0].keys() == {"a.weight", "mean"}
    assert kept["steps"] == 6
    assert model["out"].weight.eq(1).all()


def test_a_16_bit_model_keeps_what_it_cannot_represent(worker):
    model = nn.Linear(1, 1, bias=False, dtype=torch.bfloat16)
    worker.job({"weight": torch.tensor([[1.001]])}, 1)

    for _ in lepton.rounds(model, examples=5):
        assert model.weight.item() == 1
        model.weight.data += 0.5

    assert worker.updates[0]["weight"].item() == pytest.approx(1.501)


@pytest.mark.parametrize(("momentum", "count"), [(0.1, 4), (None, 4), (0.1, 0)])
def test_batch_norm_progress_is_measured_as_in_a_program(worker, momentum, count):
    model, expected = (nn.BatchNorm1d(2, momentum=momentum) for _ in range(2))
    batches = 3 + torch.randn(count, 8, 2)
    worker.job(floats(model), 1, is_alone=False)
    with measured_progress(expected) as progress:
        list(map(expected, batches))

    for _ in lepton.rounds(model, examples=5):
        list(map(model, batches))

    torch.testing.assert_close(worker.updates[0], floats(expected))
    (reply,) = (header for header, _ in worker.replies if "batchnorm_progress" in header)
    assert reply["batchnorm_progress"] == pytest.approx(progress)


class Merging(nn.Linear):
    """Like loralib's layers, it adds its adapter to its frozen weight in evaluation mode."""

    def __init__(self):
        super().__init__(1, 1, bias=False)
        self.weight.requires_grad_(False).fill_(0.1)
        self.adapter = nn.Parameter(torch.zeros(1, 1))

    def train(self, mode=True):
        if mode != self.training:
            self.weight.data += -self.adapter if mode else self.adapter
        return super().train(mode)


def test_a_merged_adapter_is_taken_out_before_another_is_loaded(worker):
    model, merged = nn.Sequential(Merging()), []
    worker.send("train", {"0.adapter": torch.tensor([[1.0]])}, round=1)
    worker.job({"0.adapter": torch.tensor([[7.0]])}, 2)

    for _ in lepton.rounds(model, examples=5, evaluate=lambda: merged.append(model[0].weight.item()) or {"loss": 0}):
        assert model.train()[0].weight.item() == pytest.approx(0.1, abs=1e-6)
        model.eval()

    assert merged == pytest.approx([1.1, 7.1, 7.1], abs=1e-5)


def test_rounding_errors_from_an_attention_adapter_are_not_a_change(worker):
    model = AdaptedAttention(4)
    frozen = model.attention.out_proj.base.weight.clone()
    worker.job({"attention.out_proj.adapter": torch.full((4, 4), 3.0)}, 1, 2)

    for _ in lepton.rounds(model, examples=5):
        model(torch.ones(2, 4))

    assert not torch.equal(model.attention.out_proj.base.weight, frozen)
    assert len(worker.updates) == 2


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda model: model.append(nn.Linear(1, 1)), "added, removed or reshaped `2.bias`"),
        (lambda model: setattr(model[1], "bias", nn.Parameter(torch.ones(3))), "reshaped `1.bias`"),
        (lambda model: model[1].add_module("weight_fake_quant", FakeQuantize()), "Train without `prepare_qat`"),
        (lambda model: model[0].weight.data.add_(1e-6), "changed `0.weight`, which was frozen"),
        (lambda model: model[1].bias.data[:1].fill_(-torch.inf), "NaN or infinite values in `1.bias`"),
        (lambda model: model[1].bias.data.fill_(torch.nan), "NaN or infinite values in `1.bias`"),
        (lambda model: next(lepton.rounds(model, examples=5)), "calls lepton.rounds twice"),
    ],
)
def test_training_must_keep_the_models_tensors(worker, change, message):
    model = nn.Sequential(nn.Linear(1, 1).requires_grad_(False), nn.Linear(1, 1))
    worker.job({name: value for name, value in floats(model).items() if name.startswith("1.")}, 1)

    with pytest.raises(lepton.ScriptError, match=message):
        [change(model) for _ in lepton.rounds(model, examples=5)]
    assert not worker.updates


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"examples": 0}, "`examples` must be from 1"),
        ({"examples": 8.5}, "`examples` must be an integer"),
        ({"exclude": ["head"]}, "'head' in `exclude` matches no tensor"),
        ({"exclude": [nn.BatchNorm2d]}, "BatchNorm2d in `exclude` matches no tensor.*`Linear`"),
        ({"exclude": [int]}, "`exclude` takes patterns"),
        ({"local": ["head.*"]}, "`local` takes modules and tensors"),
        ({"model": (layer := nn.Linear(1, 1)), "local": layer.bias}, "list it in `exclude` instead"),
        ({"exclude": ["*"]}, "no trainable parameters"),
        ({"evaluate": {"loss": 1}}, "must be a function"),
        ({"evaluate": lambda: 0.5}, "must return a dict"),
        ({"evaluate": lambda: {"loss": torch.ones(2)}}, "one number for `loss`"),
        ({"evaluate": lambda: {"dice": [1, 2]}}, "or a tuple"),
        ({"evaluate": lambda: {"dice": (torch.ones(2), 2)}}, "must each be one number"),
        ({"evaluate": lambda: {"dice": (1, -2)}}, "must not be negative"),
        ({"evaluate": lambda: {"a\nb": 1}}, "metric name"),
        ({"model": nn.LazyLinear(1)}, "Call the model once"),
        ({"model": [nn.Linear(1, 1)]}, "needs a torch.nn.Module"),
    ],
)
def test_invalid_arguments_are_rejected_even_outside_a_job(arguments, message):
    with pytest.raises(lepton.ScriptError, match=message):
        next(lepton.rounds(**{"model": nn.Linear(1, 1), "examples": 5, **arguments}))


def test_a_process_that_the_script_starts_does_not_train_locally_instead(worker, monkeypatch):
    monkeypatch.setattr(session, "channels", [])

    with pytest.raises(lepton.ScriptError, match="script's own process"):
        next(lepton.rounds(nn.Linear(1, 1), examples=5))


def test_another_members_model_must_match_the_draft():
    drafted = Layout({"w": "float32[2]"}, {}, {}, ["head"], [], "a", False)

    Layout({"w": "bfloat16[2]"}, {}, {}, ["other"], [], "a", False).require_same(drafted)
    with pytest.raises(lepton.ScriptError, match=r"`w` is a parameter of shape \[3\] here"):
        Layout({"w": "float32[3]"}, {}, {}, [], [], "a", False).require_same(drafted)


def test_a_data_path_without_a_default_works_only_in_a_job(worker, monkeypatch):
    assert lepton.data_path() == "/data/rows"
    monkeypatch.delenv(DATA_VARIABLE)

    with pytest.raises(lepton.ScriptError, match=r"Give it a default"):
        lepton.data_path()


def step(*parameters):
    optimizer = torch.optim.SGD(parameters, 0.1)
    optimizer.step(lambda: sum(value.sum() for value in parameters if value.requires_grad).backward())


def train_with_head(worker, local=lambda head, scale: (), **fields):
    model, head, scale = nn.Linear(1, 1), nn.Sequential(nn.Linear(1, 1, bias=False)), torch.ones(1, requires_grad=True)
    worker.job(floats(model), 1, 2, **fields)
    for _ in lepton.rounds(model, examples=5, local=local(head, scale)):
        step(*model.parameters(), *head.parameters(), scale)


@pytest.mark.tier("release")
def test_trained_parameters_outside_the_model_are_named(worker):
    with pytest.raises(lepton.ScriptError, match=r"trains `head.0.weight`, `scale`, .*ModuleDict.*`exclude`.*local="):
        train_with_head(worker)
    assert not worker.updates


@pytest.mark.parametrize("local", [lambda head, scale: [head, scale], lambda head, scale: True])
def test_a_script_can_declare_its_local_parameters(worker, local, capsys):
    train_with_head(worker, local)

    assert len(worker.updates) == 2
    assert "An optimizer trains" not in capsys.readouterr().err


def test_a_job_from_an_earlier_draft_gets_a_finding_instead_of_an_error(worker, capsys):
    train_with_head(worker, allows_strays=True)

    assert len(worker.updates) == 2
    assert capsys.readouterr().err.count("WARNING: An optimizer trains `head.0.weight`") == 1


@pytest.mark.parametrize(
    ("scored", "declared", "untrained"),
    [("copy", "", ["chosen"]), ("personal", "local", ["chosen"]), ("copy", "keep", []), ("model", "", [])],
)
def test_an_evaluation_learns_of_the_modules_that_only_training_fills(worker, monkeypatch, scored, declared, untrained):
    monkeypatch.setenv(EVALUATION_VARIABLE, "1")
    model, teacher = nn.Linear(1, 1), nn.Linear(1, 2)
    chosen = {"model": model, "copy": torch.optim.swa_utils.AveragedModel(model), "personal": nn.Linear(1, 3)}[scored]

    def validate():
        return {"loss": chosen(torch.ones(1)).sum() - teacher(torch.ones(1)).sum()}

    list(lepton.rounds(model, examples=5, evaluate=lambda: validate(), **({declared: [chosen]} if declared else {})))

    assert worker.replies[0][0]["untrained"] == untrained


def test_batch_norm_progress_follows_the_momentum_of_each_batch(worker):
    model = nn.BatchNorm1d(2)
    worker.job(floats(model), 1)

    for _ in lepton.rounds(model, examples=5):
        for model.momentum in (0.1, 0.0, 0.5, 0.0):
            model(torch.randn(8, 2))
        checkpoint = pickle.dumps(model)

    assert worker.replies[1][0]["batchnorm_progress"] == pytest.approx({"running_mean": 1 - 0.9 * 0.5})
    assert b"node." not in checkpoint


@pytest.mark.tier("release")
def test_a_compiled_model_is_not_compiled_again_in_each_round(worker):
    model, graphs = nn.Sequential(nn.Linear(2, 2), nn.BatchNorm1d(2)), []
    compiled = torch.compile(model, backend=lambda graph, _inputs: graphs.append(graph) or graph.forward)
    worker.job(floats(model), 1, 2, 3)

    for _ in lepton.rounds(model, examples=5, evaluate=lambda: {"loss": compiled(torch.ones(4, 2)).sum()}):
        compiled(torch.ones(4, 2))

    assert len(graphs) == 2
    assert worker.replies[3][0]["batchnorm_progress"] == pytest.approx({"1.running_mean": 0.1})


def test_batch_norm_progress_includes_batches_that_no_hook_sees(worker):
    model = nn.BatchNorm1d(2)
    worker.job(floats(model), 1)

    for _ in lepton.rounds(model, examples=5):
        for call in (model.forward, model, model.forward):
            call(torch.randn(8, 2))

    assert worker.replies[1][0]["batchnorm_progress"] == pytest.approx({"running_mean": 1 - 0.9**3})


@pytest.mark.parametrize(("drafted", "name"), [("", "weight"), ("module.weight", "module.weight")])
def test_data_parallel_is_removed_unless_the_draft_has_it(worker, monkeypatch, drafted, name):
    monkeypatch.setenv(WRAPPED_VARIABLE, drafted)

    list(lepton.rounds(nn.DataParallel(nn.Linear(1, 1)), examples=5, exclude="module.bias"))

    assert list(worker.layout.parameters) == [name]
    assert worker.layout.wrapped_name == (name if drafted else "")


@pytest.mark.parametrize(
    ("evaluate", "examples", "metrics", "ratios"),
    [
        (lambda: {"loss": torch.tensor(0.0) / 0, "auc": None}, 9, {"loss": None, "auc": None}, {}),
        (lambda: {"a": (torch.tensor(3), 4), "b": (0, 0)}, 9, {"a": 0.75, "b": None}, {"a": (3, 4), "b": (0, 0)}),
        (lambda: {"a": (1, 0), "b": (math.nan, 1)}, 9, {"a": None, "b": None}, {"a": (1, 0)}),
        (lambda: {"dice": 0 / 0}, 9, {}, {}),
        (lambda: {"loss": torch.cat([]).mean()}, 0, {}, {}),
        (dict, 0, {}, {}),
    ],
)
def test_an_undefined_score_does_not_stop_training(worker, evaluate, examples, metrics, ratios):
    model = nn.Linear(1, 1)
    worker.send("evaluate", floats(model))
    worker.job(floats(model), 1, 2)

    list(lepton.rounds(model, examples=5, evaluate=evaluate, validation_examples=examples))

    reply = worker.replies[1][0]
    assert (dict(reply["metrics"]), dict(reply["ratios"]), reply["has_finite_outputs"]) == (metrics, ratios, True)
    assert len(worker.updates) == 2


def test_other_errors_of_evaluate_still_stop_the_script():
    with pytest.raises(KeyError):
        next(lepton.rounds(nn.Linear(1, 1), examples=5, evaluate=lambda: {}["label"]))


@pytest.mark.parametrize(("weight", "is_finite"), [(1.0, True), (3e38, False)])
def test_only_the_models_own_outputs_count_as_not_finite(worker, weight, is_finite):
    model = nn.ModuleDict({"net": nn.Sequential(nn.Linear(1, 1, bias=False)), "criterion": nn.MSELoss()})
    worker.send("evaluate", {"net.0.weight": torch.tensor([[weight]])})

    def evaluate():
        outputs = model["net"](torch.full((1, 1), 2.0))
        return {"loss": model["criterion"](outputs[:0], outputs[:0])}

    list(lepton.rounds(model, examples=5, evaluate=evaluate))

    assert worker.replies[1][0]["has_finite_outputs"] is is_finite


def test_temporary_frozen_and_aliased_tensors_are_not_stray(worker):
    model, frozen = nn.Linear(2, 1), nn.Parameter(torch.ones(1), requires_grad=False)
    view = nn.Parameter(model.weight.data.view(-1))
    worker.job(floats(model), 1)

    for _ in lepton.rounds(model, examples=5):
        step(view, frozen, torch.ones(3, requires_grad=True))

    assert len(worker.updates) == 1


@pytest.mark.parametrize("exclude", [lambda model: [nn.BatchNorm2d], lambda model: [model.bn1, model.downsample[1]]])
def test_exclude_takes_types_and_modules(worker, exclude):
    downsample = nn.Sequential(nn.Conv2d(1, 1, 1, bias=False), nn.BatchNorm2d(1))
    model = nn.ModuleDict({"bn1": nn.BatchNorm2d(1), "bn10": nn.Linear(1, 1, bias=False), "downsample": downsample})

    list(lepton.rounds(model, examples=5, exclude=exclude(model)))

    assert (list(worker.layout.parameters), worker.layout.buffers) == (["bn10.weight", "downsample.0.weight"], {})


def test_a_compiled_model_has_the_names_of_the_original(worker):
    original = nn.ModuleDict({"body": nn.Linear(1, 1, bias=False), "head": nn.Linear(1, 1, bias=False)})
    # What `torch.compile` returns, which takes seconds to import.
    compiled = nn.ModuleDict({"_orig_mod": original})
    local = safetensors.torch.save({"_orig_mod.head.weight": torch.ones(1, 1)})
    worker.send("state-dict", {"_orig_mod.body.weight": torch.ones(1, 1)}, local)

    list(lepton.rounds(compiled, examples=5, exclude=["head.*"]))

    assert worker.layout.excluded == ["_orig_mod.head.weight"]
    assert safetensors.torch.load(worker.replies[1][1][0]).keys() == original.state_dict().keys()


@pytest.mark.parametrize("is_continued", [False, True])
def test_only_a_continued_job_gets_the_advice_for_continuations(is_continued):
    own, drafted = (Layout({"w": f"float32[{size}]"}, {}, {}, [], [], "a", False) for size in (2, 3))

    with pytest.raises(lepton.ScriptError, match="differs") as error:
        own.require_same(drafted, is_continued=is_continued)

    assert ("A continued job" in str(error.value)) == is_continued
