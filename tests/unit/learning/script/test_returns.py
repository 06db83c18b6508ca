"""Which training loops discard the global model, measured in federated averaging of two sites."""

import copy
from contextlib import nullcontext

import pytest
import torch
from torch import nn, optim

from node.base.findings.acceptance import unaccepted
from node.learning.script.returns import ReturnWatcher, shift

pytestmark = pytest.mark.tier("ci")

WIDTH = 12


class Anchored(optim.Optimizer):
    """Moves the weights toward its own copy, which takes the steps. A pull of 1 is dual averaging."""

    def __init__(self, parameters, pull):
        super().__init__(parameters, {})
        self.pull = pull
        self.count = 0

    @torch.no_grad()
    def step(self, closure=None):
        self.count += 1
        for value in self.param_groups[0]["params"]:
            own = self.state[value].setdefault("own", value.clone())
            value.lerp_(own.sub_(0.05 * value.grad), self.pull or 1 / self.count)


class AnchoredInAttribute(optim.SGD):
    def __init__(self, parameters):
        super().__init__(parameters)
        self.own = [value.detach().clone() for value in parameters]

    def step(self, closure=None):
        for own, value in zip(self.own, self.param_groups[0]["params"], strict=True):
            value.data.copy_(own.sub_(0.05 * value.grad))


class Lookahead:
    def __init__(self, inner, alpha):
        self.inner = inner
        self.alpha = alpha
        self.count = 0
        self.slow = [value.detach().clone() for value in inner.param_groups[0]["params"]]

    def step(self, closure=None):
        self.inner.step()
        self.count += 1
        for slow, fast in zip(self.slow, self.inner.param_groups[0]["params"], strict=True):
            if self.count % 5 == 0:
                fast.data.copy_(slow.lerp_(fast.data, self.alpha))


class MasterWeights:
    def __init__(self, parameters):
        self.parameters = parameters
        self.masters = [value.detach().clone().requires_grad_() for value in parameters]
        self.inner = optim.Adam(self.masters, 0.02)

    def step(self, closure=None):
        for master, value in zip(self.masters, self.parameters, strict=True):
            master.grad = value.grad
        self.inner.step()
        for master, value in zip(self.masters, self.parameters, strict=True):
            value.data.copy_(master.data)


class Noisy(optim.SGD):
    def step(self, closure=None):
        for value in self.param_groups[0]["params"]:
            value.data -= 0.01 * value.grad + 0.1 * torch.randn_like(value)


class Normalizing(optim.SGD):
    def step(self, closure=None):
        for value in self.param_groups[0]["params"]:
            value.data /= value.data.norm()
            value.data -= 0.02 * value.grad.sign()


class OwnAdam(optim.Adam):
    """Lepton cannot know that it keeps no copy."""


class OwnSGD(optim.SGD):
    pass


class Site:
    """A regression whose optimum differs from the other site's."""

    def __init__(self, model, create):
        self.model = copy.deepcopy(model)
        self.optimizer = create(list(self.model.parameters()))
        self.truth = torch.randn(WIDTH, WIDTH)
        self.warnings = []
        self.watcher = ReturnWatcher(lambda: dict(self.model.named_parameters()), self.warnings.append)

    def closure(self):
        inputs = torch.randn(16, WIDTH)
        self.model.zero_grad()
        loss = (self.model(inputs) - inputs @ self.truth).square().mean()
        loss.backward()
        return loss

    def train(self, steps):
        for _ in range(steps):
            self.closure()
            self.optimizer.step(self.closure)


def federate(create, *, steps=10, rounds=3, watches=True, before=lambda site: None, after=lambda site: None):
    """Returns the first site's warnings, and the global model."""
    torch.manual_seed(0)
    model = nn.Linear(WIDTH, WIDTH)
    sites = [Site(model, create), Site(model, create)]
    for _ in range(rounds):
        for site in sites:
            site.model.load_state_dict(model.state_dict())
            with site.watcher.watching(is_shifted=True) if watches else nullcontext():
                before(site)
                site.train(steps)
                after(site)
        first, second = (site.model.state_dict() for site in sites)
        model.load_state_dict({name: (first[name] + second[name]) / 2 for name in first})
    return sites[0].warnings, model.state_dict()


@pytest.mark.parametrize(
    ("create", "steps", "code"),
    [
        (lambda values: Anchored(values, 1.0), 10, "optimizer-discards-model"),
        (lambda values: Anchored(values, 0.1), 10, "optimizer-discards-model"),
        # A schedule-free optimizer undoes half of the shift in its second round, and less in each later one.
        (lambda values: Anchored(values, None), 40, "weights-pulled-back"),
        (AnchoredInAttribute, 10, "optimizer-discards-model"),
        (lambda values: Lookahead(optim.SGD(values, 0.05), 0.5), 10, "weights-pulled-back"),
        (lambda values: Lookahead(optim.SGD(values, 0.05), 0.9), 10, "weights-pulled-back"),
        (MasterWeights, 10, "copy-discards-model"),
        (lambda values: optim.SGD(values, 0.5, momentum=0.9, weight_decay=0.1), 10, None),
        (lambda values: optim.Adafactor(values), 10, None),
        (lambda values: OwnAdam(values, 0.02), 40, None),
        (Noisy, 10, None),
        (Normalizing, 10, None),
        # These reach their site's own optimum in every round, and so end where they ended before.
        (lambda values: optim.SGD(values, 2.0), 40, None),
        (lambda values: optim.LBFGS(values, max_iter=5), 3, None),
    ],
)
def test_only_a_copy_of_the_weights_is_reported_and_training_is_unchanged(create, steps, code):
    warnings, weights = federate(create, steps=steps)

    assert [warning.code for warning in dict.fromkeys(warnings)] == ([] if code is None else [code])
    assert all("`weight`" in warning for warning in warnings)
    torch.testing.assert_close(weights, federate(create, steps=steps, watches=False)[1], rtol=0, atol=0)


def replace_optimizer(site):
    site.optimizer = Anchored(list(site.model.parameters()), 1.0)


def synchronize(site):
    for value, state in site.optimizer.state.items():
        state["own"] = value.detach().clone()


@pytest.mark.parametrize("remedy", [replace_optimizer, synchronize])
def test_copy_that_is_set_from_the_global_model_gets_no_warning(remedy):
    assert federate(lambda values: Anchored(values, 0.1), before=remedy)[0] == []


@pytest.mark.parametrize("when", ["before", "after"])
def test_best_weights_that_are_reloaded_in_a_late_round_are_reported(when):
    def save_in_round_4_and_reload_in_round_6(site, moment):
        if moment == "after":
            site.ended = [*vars(site).get("ended", ()), copy.deepcopy(site.model.state_dict())]
        if moment == when and len(vars(site).get("ended", ())) == 5 + (moment == "after"):
            site.model.load_state_dict(site.ended[3])

    warnings, _ = federate(
        lambda values: optim.SGD(values, 0.05),
        rounds=6,
        before=lambda site: save_in_round_4_and_reload_in_round_6(site, "before"),
        after=lambda site: save_in_round_4_and_reload_in_round_6(site, "after"),
    )

    assert [(warning.code, warning.fields["tensors"]) for warning in warnings] == [
        ("weights-reloaded", "`weight`, `bias`")
    ]


def test_best_weights_may_be_reloaded_at_the_end_of_the_last_round():
    torch.manual_seed(0)
    site = Site(nn.Linear(WIDTH, WIDTH), lambda values: optim.SGD(values, 0.05))

    with site.watcher.watching(is_shifted=False):
        site.train(3)
    best = copy.deepcopy(site.model.state_dict())
    shift(dict(site.model.named_parameters()))
    with site.watcher.watching(is_shifted=True, is_last=True):
        site.train(3)
        site.model.load_state_dict(best)

    assert site.warnings == []


@pytest.mark.parametrize("optimizer_class", [optim.SGD, OwnSGD])
def test_training_that_converges_to_the_same_weights_in_every_round_does_not_stop(optimizer_class):
    torch.manual_seed(0)
    model = nn.Linear(WIDTH, WIDTH, bias=False)
    optimum = torch.randn(WIDTH, WIDTH)
    optimizer = optimizer_class(model.parameters(), 0.6)
    warnings = []
    watcher = ReturnWatcher(lambda: dict(model.named_parameters()), warnings.append)

    for _ in range(3):
        model.weight.data += torch.randn(WIDTH, WIDTH)
        with watcher.watching(is_shifted=True):
            for _ in range(60):
                model.weight.grad = model.weight.data - optimum
                optimizer.step()
        assert torch.equal(model.weight, optimum)

    assert unaccepted(warnings, ()) == []


def test_moving_average_that_is_copied_in_after_the_last_step_is_harmless():
    def copy_average_in(site):
        own = site.model.state_dict()
        site.average = {name: (value + vars(site).get("average", own)[name]) / 2 for name, value in own.items()}
        site.model.load_state_dict(site.average)

    def restart_average(site):
        if "average" in vars(site):
            site.average = copy.deepcopy(site.model.state_dict())

    warnings, weights = federate(lambda values: optim.SGD(values, 0.05), after=copy_average_in)

    _, expected = federate(lambda values: optim.SGD(values, 0.05), before=restart_average, after=copy_average_in)
    assert warnings == []
    torch.testing.assert_close(weights, expected)


def test_repeated_round_with_the_same_result_is_not_reported():
    model = nn.Linear(WIDTH, WIDTH)
    site = Site(model, lambda values: optim.SGD(values, 0.05))

    for _ in range(2):
        torch.manual_seed(0)
        site.model.load_state_dict(model.state_dict())
        with site.watcher.watching(is_shifted=True):
            site.train(3)

    assert site.warnings == []


@pytest.mark.parametrize(("create", "count"), [(MasterWeights, 1), (lambda values: OwnAdam(values, 0.02), 0)])
def test_shift_stands_in_for_other_members(create, count):
    torch.manual_seed(0)
    site = Site(nn.Linear(WIDTH, WIDTH), create)

    for is_shifted in (False, True):
        if is_shifted:
            shift(dict(site.model.named_parameters()))
        with site.watcher.watching(is_shifted=is_shifted):
            site.train(10)

    assert len(site.warnings) == count


def test_scalar_empty_and_reshaped_parameters_do_not_fail_a_round():
    parameters = {name: nn.Parameter(torch.ones(shape)) for name, shape in {"a": (), "b": (0, 3), "c": (4,)}.items()}
    optimizer = optim.SGD(parameters.values(), 0.1)
    warnings = []
    watcher = ReturnWatcher(lambda: parameters, warnings.append)

    for size in (4, 2, 2):
        shift(parameters)
        with watcher.watching(is_shifted=True):
            parameters["c"].data = torch.ones(size)
            optimizer.step()
            optimizer.step()

    assert warnings == []
