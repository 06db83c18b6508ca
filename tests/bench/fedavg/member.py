"""One member's training, in plain PyTorch. `workload.py` is a copy of `resnet.py`, `minilm.py` or `recommender.py`."""

import numpy as np
import torch
import workload


class Member:
    """The seed determines the new layers' initial weights, and the order of the rows."""

    def __init__(self, path, seed, epochs):
        with np.load(path) as data:
            self.inputs = data["inputs"]
            self.labels = torch.tensor(data["labels"])
        torch.manual_seed(seed)
        self.model, self._optimizer, self._scheduler = workload.build(epochs)
        self._generator = np.random.default_rng(seed)

    def train(self, epoch):
        if self._scheduler is not None:
            self._scheduler.step(epoch)
        self.model.train()
        for rows in self._generator.permutation(len(self.labels)).reshape(-1, workload.BATCH_ROWS):
            self._optimizer.zero_grad()
            logits = workload.predict(self.model, self.inputs[rows])
            torch.nn.functional.cross_entropy(logits, self.labels[rows]).backward()
            self._optimizer.step()

    @torch.no_grad()
    def score(self):
        self.model.eval()
        logits = workload.predict(self.model, self.inputs)
        return {
            "loss": torch.nn.functional.cross_entropy(logits, self.labels).item(),
            "accuracy_percent": 100 * (logits.argmax(1) == self.labels).float().mean().item(),
        }
