"""The user's script: `train.py SEED`. It also saves a sample of the weights before and after each round's training."""

import sys

import numpy as np
import torch
from member import Member

import lepton


def sample(model):
    return torch.cat([weight.detach().flatten()[::101] for weight in model.parameters()]).numpy()


member = Member(lepton.data_path(), int(sys.argv[1]), lepton.total_rounds(8))
received, trained = [], []
for epoch in lepton.rounds(member.model, examples=len(member.labels), default=8):
    received.append(sample(member.model))
    member.train(epoch)
    trained.append(sample(member.model))
np.savez("samples.npz", received=[*received, sample(member.model)], trained=trained)
