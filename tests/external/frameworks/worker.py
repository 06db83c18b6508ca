"""The worker's side of a script's channel, in the test's own process."""

import safetensors.torch
import torch

ORDERS = {
    "uninterrupted": [1, 2, 3, 4],
    "restarted": [3, 4],
    "skipped": [1, 4],
    "repeated": [1, 1, 2, 3, 2, 3, 4, 4],
    "ended early": [1, 2],
    "already over": [],
}
"""Sequences of rounds that a member can be asked to train in a job of four."""


def trainable(model):
    return {name: value.detach().clone() for name, value in model.named_parameters() if value.requires_grad}


def assert_same(actual, expected):
    torch.testing.assert_close(actual, expected, rtol=0, atol=0)


class ScriptedWorker:
    """Asks for some rounds, evaluating before each, and ends the job with the last state."""

    def __init__(self, states, numbers, time_limit=None):
        self.states, self.numbers = states, numbers
        self.time_limit = time_limit
        self.data_offset = 0
        self.facts, self.updates, self.losses, self.metrics = None, [], [], []

    def requests(self):
        for number in self.numbers:
            yield self._request("evaluate", number - 1)
            terms = {"time_limit": self.time_limit, "data_offset": self.data_offset}
            yield self._request("train", number - 1, round=number, first_round=1, is_alone=True, **terms)
        yield self._request("finish", len(self.states) - 1)

    def receive(self, reply, parts=()):
        if "examples" in reply:
            self.facts = reply
        elif "metrics" in reply:
            self.metrics.append(dict(reply["metrics"]))
        elif "loss" in reply:
            self.updates.append(safetensors.torch.load(bytes(parts[0])))
            self.losses.append(reply["loss"])

    def assert_reproduces_states(self):
        assert_same(self.updates, [self.states[number] for number in self.numbers])

    def _request(self, action, model_round, **fields):
        request = {"do": action, "model_round": model_round, "secret_seeds": False, **fields}
        return request, [safetensors.torch.save(self.states[model_round]), b""]
