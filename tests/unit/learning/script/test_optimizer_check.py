"""Which optimizers discard a loaded model, and that testing them changes nothing."""

import pytest
import torch
from torch import nn, optim
from torch.optim.optimizer import register_optimizer_step_post_hook

from node.learning.script.optimizer_check import OptimizerCheck

pytestmark = pytest.mark.tier("ci")


class Anchored(optim.Optimizer):
    """Moves the weights toward its own copy, which takes the steps. A pull of 1 is dual averaging."""

    def __init__(self, parameters, pull):
        super().__init__(parameters, {})
        self.pull, self.count = pull, 0

    @torch.no_grad()
    def step(self, closure=None):
        self.count += 1
        for value in self.param_groups[0]["params"]:
            own = self.state[value].setdefault("own", value.clone())
            value.lerp_(own.sub_(0.01 * value.grad), self.pull or 1 / self.count)


class Lookahead:
    def __init__(self, inner):
        self.inner, self.param_groups, self.count = inner, inner.param_groups, 0
        self.slow = [value.detach().clone() for value in inner.param_groups[0]["params"]]

    def step(self, closure=None):
        self.inner.step()
        self.count += 1
        for slow, fast in zip(self.slow, self.param_groups[0]["params"], strict=True):
            if self.count % 5 == 0:
                fast.data.copy_(slow.lerp_(fast.data, 0.5))


class Noisy(optim.SGD):
    def step(self, closure=None):
        for value in self.param_groups[0]["params"]:
            value.data -= 0.01 * value.grad + torch.randn_like(value)


class Normalizing(optim.SGD):
    def step(self, closure=None):
        for value in self.param_groups[0]["params"]:
            value.data /= value.data.norm()
            value.data -= 0.2 * value.grad.sign()


class AnchoredInAttribute(optim.SGD):
    def __init__(self, parameters):
        super().__init__(parameters)
        self.own = [value.detach().clone() for value in parameters]

    def step(self, closure=None):
        for own, value in zip(self.own, self.param_groups[0]["params"], strict=True):
            value.data.copy_(own.sub_(0.01 * value.grad))


def scheduled(parameters):
    optimizer = optim.AdamW(parameters, 0.1, weight_decay=0.5)
    optim.lr_scheduler.StepLR(optimizer, 1)
    return optimizer


def train(create, *, checks=True, steps=3, width=4, before_round=lambda optimizer: optimizer):
    torch.manual_seed(0)
    model, warnings = nn.Linear(width, width), []
    optimizer, check = create(list(model.parameters())), OptimizerCheck(warnings.append)

    def closure():
        model.zero_grad()
        loss = model(torch.randn(8, width)).square().mean()
        loss.backward()
        return loss

    for _ in range(3):
        optimizer = before_round(optimizer)
        with check.watching(dict(model.named_parameters())) if checks else torch.enable_grad():
            for _ in range(steps):
                closure()
                optimizer.step(closure)
    return warnings, model.state_dict()


@pytest.mark.parametrize(
    ("create", "options", "name"),
    [
        (lambda values: Anchored(values, 1.0), {}, "Anchored"),
        (lambda values: Anchored(values, 0.1), {"width": 600}, "Anchored"),
        # As in schedule-free optimizers, one step loses little, but a round much.
        (lambda values: Anchored(values, None), {"steps": 200}, "Anchored"),
        (lambda values: Lookahead(optim.SGD(values, 0.01)), {}, "Lookahead"),
        (lambda values: optim.SGD(values, 0.5, momentum=0.9, weight_decay=0.1), {}, None),
        (lambda values: optim.LBFGS(values, max_iter=2), {}, None),
        (lambda values: optim.Adafactor(values), {"width": 600}, None),
        (scheduled, {}, None),
        (Noisy, {}, None),
        (Normalizing, {}, None),
        (AnchoredInAttribute, {}, "AnchoredInAttribute"),
    ],
)
def test_only_an_optimizer_with_its_own_weights_is_named_and_training_is_unchanged(create, options, name):
    warnings, weights = train(create, **options)

    assert [dict(warning.fields) for warning in warnings] == (
        [] if name is None else [{"optimizer": name, "tensors": "`weight`, `bias`"}]
    )
    torch.testing.assert_close(weights, train(create, checks=False, **options)[1], rtol=0, atol=0)


def replaced(optimizer):
    return Anchored(optimizer.param_groups[0]["params"], 1.0)


def cleared(optimizer):
    optimizer.state.clear()
    return optimizer


def synchronized(optimizer):
    for value, state in optimizer.state.items():
        state["own"] = value.detach().clone()
    return optimizer


@pytest.mark.parametrize("remedy", [replaced, cleared, synchronized])
def test_an_optimizer_that_restarts_from_the_loaded_model_gets_no_warning(remedy):
    assert train(lambda values: Anchored(values, 0.1), before_round=remedy)[0] == []


def test_hooks_on_all_optimizers_see_only_the_scripts_steps():
    stepped = []

    with register_optimizer_step_post_hook(lambda optimizer, *_: stepped.append(optimizer)):
        warnings, _ = train(lambda values: Anchored(values, 1.0))

    assert (len(warnings), len(stepped)) == (1, 9)
