"""`lepton.private` in this process, against plain PyTorch, and with scripts that don't keep to its rules."""

import copy
from dataclasses import asdict

import pytest
import safetensors.torch
import torch
from opacus import GradSampleModule
from torch import nn
from torch.nn.functional import binary_cross_entropy_with_logits, cross_entropy
from torch.utils.data import DataLoader, StackDataset, TensorDataset

import lepton
from node.base.ml.ports import LearnerError
from node.learning.script import private_loop
from node.learning.script.private_loop import MODEL_CHANGED, SETTINGS_CHANGED, PrivateLoop, never_failing
from node.learning.training import private
from node.learning.training.round_terms import NoisyRound

pytestmark = pytest.mark.tier("ci")

ROWS, NORM = 40, 0.5
NOISY = NoisyRound(steps=3, max_grad_norm=NORM, deviation=2.0, divisor=ROWS)


def loss(model, batch):
    return cross_entropy(model(batch[0]), batch[1])


def weighted_loss(model, batch):
    return cross_entropy(model(batch[0]), batch[1], torch.tensor([1.0, 50.0]))


def examples():
    inputs = 3 * torch.randn(ROWS, 4, generator=torch.Generator().manual_seed(0))
    return TensorDataset(inputs, (inputs.sum(1) > 0).long())


def network(*middle):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 3), *middle, nn.Tanh(), nn.Linear(3, 2))


def sgd(model):
    return torch.optim.SGD(model.parameters(), 0.5, momentum=0.9)


def noise(count):
    return torch.randn(count, dtype=torch.float64, generator=torch.Generator().manual_seed(1))


@pytest.fixture(autouse=True)
def fixed_noise(monkeypatch):
    monkeypatch.setattr(private, "gaussian_noise", noise)
    monkeypatch.setattr(private_loop, "_waiting", [])


def run_round(loop, model, base, *, noisy=NOISY, rate_factor=1.0, is_trial=False, before=None, after=None):
    """One round as a job runs it. Returns what leaves the script, and its warnings."""
    model.load_state_dict(base)
    terms = {"noisy": asdict(noisy), "rate_factor": rate_factor, "is_trial": is_trial}
    loop.begin(terms, safetensors.torch.save(base))
    for action in filter(None, (before, loop.train, after)):
        action()
    reply, (state, *_) = loop.end()
    *warnings, _clipping = reply["warnings"]
    return safetensors.torch.load(state), warnings


def clipping_report(loss, dataset, noisy=NOISY):
    model = network()
    loop = PrivateLoop(model, sgd(model), dataset, loss)
    terms = {"noisy": asdict(noisy), "rate_factor": 1.0, "is_trial": False}
    loop.begin(terms, safetensors.torch.save(model.state_dict()))
    loop.train()
    return loop.end()[0]["warnings"][-1]


def dp_sgd(model, optimizer, dataset, weights=(1, 1)):
    """Abadi et al.'s algorithm 1, with one backward pass per example."""
    sizes = [value.numel() for value in model.parameters()]
    for _ in range(NOISY.steps):
        total = NOISY.deviation * noise(sum(sizes))
        for inputs, target in dataset:
            parts = torch.autograd.grad(loss(model, (inputs[None], target[None])), list(model.parameters()))
            gradient = torch.cat([part.flatten() for part in parts])
            total += weights[target] * gradient * min(1, NORM / gradient.norm())
        for value, part in zip(model.parameters(), (total / ROWS).split(sizes), strict=True):
            value.grad = part.float().view_as(value)
        optimizer.step()


@pytest.mark.parametrize("kind", [torch.optim.SGD, torch.optim.AdamW, torch.optim.Adagrad])
def test_every_round_equals_dp_sgd_with_a_new_optimizer(kind):
    model, reference = network(), network()
    loop = PrivateLoop(model, kind(model.parameters(), 0.1), examples(), loss)
    loop.check()

    for factor in (1.0, 0.5):
        sent, warnings = run_round(loop, model, copy.deepcopy(reference.state_dict()), rate_factor=factor)
        dp_sgd(reference, kind(reference.parameters(), 0.1 * factor), examples())

        torch.testing.assert_close(sent, dict(reference.state_dict()))
        torch.testing.assert_close(sent, dict(model.state_dict()), rtol=0, atol=0)
        assert not warnings


def test_extra_steps_rates_from_the_data_and_discarded_rounds_leave_no_trace():
    model, base = network(), network().state_dict()
    optimizer = sgd(model)
    loop = PrivateLoop(model, optimizer, examples(), loss)

    def misbehave():
        loss(model, examples().tensors).backward()
        optimizer.param_groups[0]["lr"] = examples()[0][0][0].abs().item()
        optimizer.step()

    honest, _ = run_round(loop, model, base)
    for moment in ("before", "after"):
        sent, warnings = run_round(loop, model, base, **{moment: misbehave})
        torch.testing.assert_close(sent, honest, rtol=0, atol=0)
        assert warnings == [MODEL_CHANGED, SETTINGS_CHANGED]
    with pytest.raises(LearnerError, match="Remove its own optimizer steps"):
        run_round(loop, model, base, is_trial=True, after=misbehave)


def test_one_example_moves_the_sum_by_at_most_the_norm_even_with_class_weights():
    inputs, targets = 0.1 * examples().tensors[0], torch.tensor([0] * (ROWS - 1) + [1])
    inputs[-1] += 5
    noisy, sums = NoisyRound(1, NORM, 0.0, 1.0), []

    for count in (ROWS, ROWS - 1):
        model, dataset = network(), TensorDataset(inputs[:count], targets[:count])
        loop = PrivateLoop(model, torch.optim.SGD(model.parameters(), 1.0), dataset, weighted_loss)
        sent, _ = run_round(loop, model, network().state_dict(), noisy=noisy)
        sums.append(torch.cat([sent[name].flatten() for name in sorted(sent)]))

    assert torch.dist(*sums) == pytest.approx(NORM, rel=1e-4)


@pytest.mark.parametrize("is_dict", [False, True])
def test_class_weights_are_scaled_and_applied_after_clipping(is_dict):
    model, reference = network(), network()
    inputs, targets = examples().tensors
    dataset = StackDataset(inputs=inputs, labels=targets) if is_dict else examples()

    def loss_of(model, batch):
        return loss(model, tuple(batch.values()) if is_dict else batch)

    loop = PrivateLoop(model, sgd(model), dataset, loss_of, torch.tensor([2.0, 8.0]))
    loop.check()
    sent, _ = run_round(loop, model, network().state_dict())
    dp_sgd(reference, sgd(reference), examples(), weights=(0.25, 1))

    torch.testing.assert_close(sent, dict(reference.state_dict()))


@pytest.mark.parametrize(("label", "share"), [(0, 0.02), (1, 1), (2, 0), (-1, 0), (0.5, 0), (float("nan"), 0)])
def test_an_example_moves_the_sum_by_its_class_weight_and_an_unknown_label_fails_no_round(label, share):
    inputs, targets = examples().tensors[0], examples().tensors[1].float()
    inputs[-1], targets[-1] = torch.tensor([0.0, 0, 0, 1]), label
    noisy, sums, warnings = NoisyRound(1, 0.1, 0.0, 1.0), [], []

    def loss_of(model, batch):
        return cross_entropy(model(batch[0]), (batch[1] > 0).long())

    for count in (ROWS, ROWS - 1):
        model, dataset = network(), TensorDataset(inputs[:count], targets[:count])
        loop = PrivateLoop(model, torch.optim.SGD(model.parameters(), 1.0), dataset, loss_of, [1, 50])
        sent, more = run_round(loop, model, network().state_dict(), noisy=noisy)
        sums.append(torch.cat([sent[name].flatten() for name in sorted(sent)]))
        warnings += more

    assert torch.dist(*sums) == pytest.approx(0.1 * share, abs=1e-6)
    assert ["`class_weights` has 2 weights" in warning for warning in warnings] == ([] if share else [True])


@pytest.mark.filterwarnings("ignore:Full backward hook")
def test_the_share_of_clipped_examples_equals_that_of_opacus_and_is_not_printed(capsys):
    reference = GradSampleModule(network())
    loss(reference, examples().tensors).backward()
    norms = torch.cat([value.grad_sample.flatten(1) for value in reference.parameters()], 1).norm(dim=1)
    share = (norms > 1.5).float().mean().item()

    report = clipping_report(loss, examples(), NoisyRound(1, 1.5, 0.0, ROWS))

    assert 0 < share < 1
    assert f"clipped {round(share * ROWS) / ROWS:.0%} of the examples' gradients" in report
    assert capsys.readouterr() == ("", "")


WEIGHTS = torch.tensor([1.0, 9.0])
LOSSES = {
    "class weights": lambda logits, y: nn.CrossEntropyLoss(WEIGHTS, reduction="none")(logits, y).mean(),
    "product": lambda logits, y: (WEIGHTS[y] * cross_entropy(logits, y, reduction="none")).mean(),
    "pos_weight": lambda logits, y: binary_cross_entropy_with_logits(logits[:, 0], y.float(), pos_weight=WEIGHTS[1]),
    "plain": cross_entropy,
    "equal weights": lambda logits, y: cross_entropy(logits, y, torch.ones(2)),
    "constant": lambda logits, y: (3 * cross_entropy(logits, y, reduction="none")).mean() + logits.square().mean(),
    "pixels": lambda logits, y: cross_entropy(logits[:, :, None].expand(-1, 2, 3), y[:, None].expand(-1, 3), WEIGHTS),
}


@pytest.mark.parametrize("name", LOSSES)
def test_clipping_is_a_warning_only_if_it_cancels_weights(name):
    def loss_of(model, batch):
        return LOSSES[name](model(batch[0]), batch[1])

    clipped = clipping_report(loss_of, examples(), NoisyRound(1, 0.01, 0.0, ROWS))
    unclipped = clipping_report(loss_of, examples(), NoisyRound(1, 1000, 0.0, ROWS))

    assert clipped.severity == ("warning" if name in ("class weights", "product", "pos_weight") else "note")
    assert (clipped.fields["clipped"].count("100%"), unclipped.severity) == (1, "note")


def test_mean_that_is_weighted_by_class_is_refused_even_if_the_probed_examples_have_one_class():
    model = nn.Linear(1, 2)
    dataset = TensorDataset(torch.randn(20, 1), torch.zeros(20, dtype=torch.int64))

    def loss_of(model, batch):
        return nn.CrossEntropyLoss(WEIGHTS)(model(batch[0]), batch[1])

    loop = PrivateLoop(model, sgd(model), dataset, loss_of)

    with pytest.raises(LearnerError, match="use `class_weights`"):
        loop.check()


@pytest.mark.tier("release")
def test_class_weights_recall_a_rare_class_that_weights_in_the_loss_miss(capsys):
    torch.manual_seed(0)
    targets = (torch.arange(2000) % 10 == 0).long()
    inputs = torch.randn(2000, 16) + 3
    inputs[:, 0] += 1.5 * targets

    def recalls(loss_of, **options):
        # Private training has reseeded torch secretly.
        torch.manual_seed(0)
        model = nn.Linear(16, 2)
        optimizer = torch.optim.SGD(model.parameters(), 3, momentum=0.9)
        train = lepton.private(model, optimizer, TensorDataset(inputs, targets), loss_of, **options)
        for _ in lepton.rounds(model, examples=2000, default=10):
            train()
        is_right = model(inputs).argmax(1) == targets
        return [is_right[targets == label].float().mean() for label in (0, 1)]

    assert min(recalls(loss, class_weights=WEIGHTS)) > 0.6
    assert "cancels their weights" not in capsys.readouterr().err
    assert recalls(lambda model, batch: LOSSES["class weights"](model(batch[0]), batch[1]))[1] < 0.05
    assert capsys.readouterr().err.count("cancels their weights") == 1


def test_an_unreadable_example_counts_as_zero_and_fails_nothing():
    class Broken(TensorDataset):
        def __getitem__(self, index):
            assert index != ROWS - 1, "cannot decode"
            return super().__getitem__(index)

    results = []
    for dataset in (Broken(*examples().tensors), TensorDataset(*examples()[:-1])):
        model = network()
        results.append(run_round(PrivateLoop(model, sgd(model), dataset, loss), model, network().state_dict()))

    torch.testing.assert_close(results[0][0], results[1][0])
    assert results[0][1][0].startswith(f"1 of {ROWS} rows failed")
    assert never_failing(lambda: {"auc": 1 / 0})().scores == {}


def test_frozen_batchnorm_keeps_its_statistics():
    model = network(nn.BatchNorm1d(3).requires_grad_(False))
    model[1].running_mean += 0.7
    base = {name: value.clone() for name, value in model.state_dict().items()}
    loop = PrivateLoop(model, sgd(model), examples(), loss)

    loop.check()
    sent, _ = run_round(loop, model, base)

    assert torch.equal(sent["1.running_mean"], base["1.running_mean"])
    assert not torch.equal(sent["0.weight"], base["0.weight"])


def script(model=None, optimizer=sgd, dataset=None, loss=loss, calls=1, scheduler=None, weights=None, **options):
    model = network() if model is None else model
    optimizer = optimizer(model)
    train = lepton.private(model, optimizer, examples() if dataset is None else dataset, loss, class_weights=weights)
    _kept_alive = scheduler and scheduler(optimizer)
    return [train() for _ in lepton.rounds(model, **{"examples": ROWS, "default": 3, **options}) for _ in range(calls)]


def used_sgd(model):
    loss(model, examples().tensors).backward()
    optimizer = sgd(model)
    optimizer.step()
    return optimizer


OTHER = network()


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"model": network(nn.BatchNorm1d(3))}, "BatchNorm .* mixes the examples.* Freeze"),
        *(({"weights": bad}, "one number for each class") for bad in (9, [9], [[1, 9]], {0: 1, 1: 9}, "balanced")),
        *(({"weights": [0, bad]}, "finite and not negative") for bad in (0, -1, float("nan"), float("inf"))),
        ({"weights": [1, 9], "dataset": TensorDataset(examples().tensors[0])}, "must be a pair"),
        ({"weights": [1, 9], "dataset": TensorDataset(*examples().tensors[:1] * 2)}, "one class index"),
        ({"model": network().bfloat16()}, "needs float32 parameters"),
        ({"loss": weighted_loss}, "weighted by class"),
        ({"loss": lambda _model, batch: loss(OTHER, batch)}, "must call the model that it gets"),
        ({"optimizer": lambda _model: sgd(OTHER)}, "parameters that the model lacks"),
        ({"optimizer": used_sgd}, "already taken a step"),
        ({"optimizer": lambda model: torch.optim.LBFGS(model.parameters())}, "LBFGS cannot take a step"),
        ({"dataset": DataLoader(examples())}, "For a DataLoader, pass its `dataset`"),
        ({"scheduler": torch.optim.lr_scheduler.ReduceLROnPlateau}, "Remove the scheduler"),
        ({"calls": 0}, "exactly once in each round"),
        ({"calls": 2}, "exactly once in each round"),
        ({"examples": ROWS - 1}, "They must agree"),
        ({"exclude": "0.*"}, "cannot use `exclude`"),
        ({"local": True}, "cannot use `local`"),
        ({"keep": [sgd(OTHER)]}, "cannot use `keep`"),
        ({"end_with": "best"}, 'cannot use end_with="best"'),
    ],
)
def test_mistakes_are_rejected(changes, error):
    with pytest.raises(LearnerError, match=error):
        script(**changes)


def test_frozen_weights_must_be_loaded_before_the_copy():
    model = network(nn.Linear(3, 3).requires_grad_(False))
    lepton.private(model, sgd(model), examples(), loss)

    model[1].weight.add_(1)

    with pytest.raises(LearnerError, match=r"changed .*1\.weight.* after lepton\.private"):
        next(iter(lepton.rounds(model, examples=ROWS, default=1)))


def test_outside_a_job_it_trains_and_says_that_it_adds_no_noise(capsys):
    losses = script()

    assert losses == sorted(losses, reverse=True)
    assert capsys.readouterr().err.count("this model is not private") == 1
