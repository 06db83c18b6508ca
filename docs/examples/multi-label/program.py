"""Multi-label text classification with averaged embeddings of hashed words and word pairs (Joulin et al. 2017).

Hashing replaces a vocabulary, which the members would have to build from each other's texts.

Data: a CSV file, or a folder of them, with the columns `id`, `text` and one 0/1 column per label. Prediction needs only
the first two.
"""

import csv
import re
import zlib
from itertools import pairwise
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.nn.utils.rnn import pad_sequence

PADDING = 0
Batch = dict[str, Any]


class Tagger(nn.Module):
    """Maps padded token ids to one logit per label."""

    def __init__(self, labels: list[str], buckets: int, width: int) -> None:
        super().__init__()
        self.labels = labels
        self.embedding = nn.EmbeddingBag(buckets, width, padding_idx=PADDING)
        self.head = nn.Linear(width, len(labels))
        # Rare words get few updates, so large initial values would remain as noise.
        nn.init.normal_(self.embedding.weight, std=0.01)

    def forward(self, tokens: torch.Tensor) -> torch.Tensor:
        return self.head(self.embedding(tokens))


def build_model(config: dict[str, Any]) -> nn.Module:
    """Return the model for the job's labels."""
    return Tagger(config["labels"], config["buckets"], config["width"])


def tokenize(text: str, buckets: int) -> list[int]:
    """Hash words and word pairs with CRC-32. Python's `hash` differs between processes."""
    words = re.findall(r"\w+|\S", text.casefold())
    terms = words + [" ".join(pair) for pair in pairwise(words)]
    return [1 + zlib.crc32(term.encode()) % (buckets - 1) for term in terms] or [PADDING]


def load_data(path: str, config: dict[str, Any]) -> list[Batch]:
    """Return each row's id and tokens, and its targets if the file has labels."""
    examples = []
    for file in sorted(Path(path).glob("*.csv")) if Path(path).is_dir() else [Path(path)]:
        with file.open(encoding="utf-8-sig", newline="") as lines:
            for row in csv.DictReader(lines):
                example = {"id": row["id"], "tokens": torch.tensor(tokenize(row["text"], config["buckets"]))}
                if row.keys() & config["labels"]:
                    cells = [row.get(label) for label in config["labels"]]
                    if not set(cells) <= {"0", "1"}:
                        raise ValueError(f"{file.name}: row {row['id']} needs 0 or 1 for each of the job's labels")
                    example["targets"] = torch.tensor([float(cell) for cell in cells])
                examples.append(example)
    return examples


def group_ids(data: list[Batch], config: dict[str, Any]) -> list[str]:
    """Keep rows with the same id, such as several ratings of one text, on one side of the validation split."""
    return [example["id"] for example in data]


def collate(examples: list[Batch]) -> Batch:
    """Pad the tokens to the longest text."""
    batch = {key: [example[key] for example in examples] for key in examples[0]}
    batch["tokens"] = pad_sequence(batch["tokens"], batch_first=True, padding_value=PADDING)
    if "targets" in batch:
        batch["targets"] = torch.stack(batch["targets"])
    return batch


def loss(model: Tagger, batch: Batch) -> torch.Tensor:
    """Treat each label as a binary classification."""
    return nn.functional.binary_cross_entropy_with_logits(model(batch["tokens"]), batch["targets"])


def predict(model: Tagger, batch: Batch) -> Batch:
    """Return each row's id, and a probability for each label."""
    probabilities = model(batch["tokens"]).sigmoid()
    return {"id": batch["id"], **dict(zip(model.labels, probabilities.T, strict=True))}


def average_precision(scores: torch.Tensor, targets: torch.Tensor) -> torch.Tensor:
    """Return the mean precision at the score of each positive row, or NaN if there is none."""
    positives = scores[targets == 1].sort().values
    selected = len(scores) - torch.searchsorted(scores.sort().values, positives)
    correct = len(positives) - torch.searchsorted(positives, positives)
    return (correct / selected).mean()


def evaluate(model: Tagger, batches: Any, config: dict[str, Any]) -> dict[str, torch.Tensor]:
    """Return the mean average precision of the labels that occur, and micro-averaged F1 at a probability of 0.5."""
    pairs = [(model(batch["tokens"]), batch["targets"]) for batch in batches]
    logits, targets = (torch.cat(parts) for parts in zip(*pairs, strict=True))
    precisions = torch.stack([average_precision(*columns) for columns in zip(logits.T, targets.T, strict=True)])
    predicted = logits > 0
    return {"mAP": precisions.nanmean(), "micro_f1": 2 * (predicted * targets).sum() / (predicted + targets).sum()}
