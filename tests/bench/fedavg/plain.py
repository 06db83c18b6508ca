"""FedAvg without Lepton: `plain.py ROUNDS SEED...`. Writes the held-out scores of its models and Lepton's."""

import json
import sys
from pathlib import Path

import torch
from member import Member


def federated_average(seed, rounds):
    """The members have equally many rows. Each keeps its own optimizer."""
    members = [Member(path, seed, rounds) for path in sorted(Path().glob("member-*.npz"))]
    for epoch in range(rounds):
        for member in members:
            member.train(epoch)
        states = [member.model.state_dict() for member in members]
        mean = {name: sum(state[name] for state in states) / len(states) for name in states[0]}
        for member in members:
            member.model.load_state_dict(mean)
    return mean


rounds, *seeds = map(int, sys.argv[1:])
scores = {"initial": [], "plain": [], "lepton": []}
for seed in seeds:
    held_out = Member("held-out.npz", seed, rounds)
    scores["initial"].append(held_out.score())
    for name, state in (("plain", federated_average(seed, rounds)), ("lepton", torch.load(f"lepton-{seed}.pt"))):
        held_out.model.load_state_dict(state)
        scores[name].append(held_out.score())
        if "item.weight" in state and state["item.weight"][0].any():
            sys.exit(f"the padding row of the {name} model is not zero")
Path("scores.json").write_text(json.dumps(scores))
