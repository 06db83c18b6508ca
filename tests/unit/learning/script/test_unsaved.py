"""The names of the state that a script's model file lacks."""

import torch
from torch import nn

from node.learning.script.unsaved import unsaved_state


def test_optimizer_state_is_named_by_position_and_not_by_weights():
    model = nn.Linear(1, 1)
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    model(torch.ones(1)).backward()
    optimizer.step()

    names = [name for name in unsaved_state(model, lambda: optimizer.zero_grad()) if ".state." in name]

    assert names == ["optimizer.state.0.momentum_buffer", "optimizer.state.1.momentum_buffer"]
