"""Part `accuracy`: what a secure job with 16 bits loses against a plain one with 24, in points of validation accuracy.

Four sites run in the simulator. Both jobs of a seed have the same initial model, batches and validation rows, so they
differ only in the encoding. The CNN is the `digits` scenario. The LoRA example fine-tunes a small random BERT, on
synthetic texts whose classes overlap, and whose shares differ between the sites.
"""

import csv
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

import lepton
from node.local.plan import SCENARIOS
from tests.tools import ROOT
from tests.tools.bench.metrics import Metric
from tests.tools.bench.progress import progress
from tests.tools.reference_packages import installed

SEEDS = 2
ROUNDS = 8
ENCODINGS = {24: {"aggregation.secure": False}, 16: {"aggregation.secure": True, "aggregation.bits": 16}}
TEXT_ROWS = (250, 350, 450, 550)
WORDS = 40
_BASE_MODEL = f"""\
import sys, torch, transformers
words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", *(f"word{{number}}" for number in range({WORDS}))]
transformers.BertTokenizer({{word: at for at, word in enumerate(words)}}).save_pretrained(sys.argv[1])
sizes = dict(hidden_size=64, intermediate_size=64, num_hidden_layers=2, num_attention_heads=2)
torch.manual_seed(0)
config = transformers.BertConfig(vocab_size=len(words), initializer_range=0.1, **sizes)
transformers.BertModel(config).save_pretrained(sys.argv[1])
"""


def measure_cnn(root: Path, seeds: int = SEEDS) -> list[Metric]:
    """The loss of accuracy on handwritten digits."""
    folder = SCENARIOS / "digits"

    def run(settings: Mapping[str, Any], seed: int) -> lepton.Simulation:
        recipe = {"recipe.seed": seed, "recipe.held_out": True, "recipe.reproducible": True}
        data = sorted(folder.glob("*.parquet"))
        return lepton.simulate(
            folder / "job.json", data, rounds=ROUNDS, settings=recipe | settings, seed=seed, quiet=True
        )

    return [_compare("cnn_accuracy_loss_16_bits", run, seeds)]


def measure_lora(root: Path, seeds: int = SEEDS) -> list[Metric]:
    """The loss of accuracy of `docs/examples/trainer-lora`."""
    before = os.environ.get("PYTHONPATH", "")
    # The simulator's processes inherit the environment.
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (str(installed("lora")), before)))

    def run(settings: Mapping[str, Any], seed: int) -> lepton.Simulation:
        return lepton.simulate(
            ROOT / "docs" / "examples" / "trainer-lora" / "train.py",
            [_write_texts(root / f"site-{site}.csv", site, seed) for site in range(len(TEXT_ROWS))],
            arguments=["--epochs", ROUNDS],
            files=[root / "base"],
            settings={"recipe.reproducible": True, **settings},
            seed=seed,
            quiet=True,
        )

    try:
        subprocess.run([sys.executable, "-c", _BASE_MODEL, root / "base"], check=True, stderr=subprocess.DEVNULL)
        return [_compare("lora_accuracy_loss_16_bits", run, seeds)]
    finally:
        os.environ["PYTHONPATH"] = before


def _compare(name: str, run: Callable[[Mapping[str, Any], int], lepton.Simulation], seeds: int) -> Metric:
    percents: dict[int, list[float]] = {bits: [] for bits in ENCODINGS}
    for seed in range(seeds):
        for bits, settings in ENCODINGS.items():
            result = run(settings, seed)
            metrics = result.rounds[-1].metrics
            rows = [result.sites[site].rows for site in metrics]
            percents[bits].append(100 * statistics.fmean((one["accuracy"] for one in metrics.values()), rows))
            progress(f"seed {seed}, {bits} bits: accuracy {percents[bits][-1]:.2f}%")
    means = {bits: statistics.mean(values) for bits, values in percents.items()}
    return Metric(name, means[24] - means[16], {f"accuracy_{bits}_bits_percent": mean for bits, mean in means.items()})


def _write_texts(path: Path, site: int, seed: int) -> Path:
    """Each class prefers one half of the words."""
    generator = np.random.default_rng([seed, site])
    labels = (generator.random(TEXT_ROWS[site]) < 0.2 * (site + 1)).astype(int)
    halves = labels[:, None] ^ (generator.random((labels.size, 9)) < 0.28)
    words = halves * (WORDS // 2) + generator.integers(WORDS // 2, size=halves.shape)
    with path.open("w", newline="") as file:
        texts = (" ".join(f"word{word}" for word in row) for row in words)
        csv.writer(file).writerows([("text", "label"), *zip(texts, labels, strict=True)])
    return path
