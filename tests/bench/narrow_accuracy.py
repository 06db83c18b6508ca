"""Parts `accuracy` and `segmentation`: the points of validation score that a secure 8-bit job loses against 24 bits.

Four sites run in the simulator. Both jobs of a seed have the same initial model, batches and validation rows, so they
differ only in the encoding. The CNN is the `digits` scenario. The LoRA example fine-tunes a small random BERT, on
synthetic texts whose classes overlap, and whose shares differ between the sites.
"""

import csv
import operator
import os
import statistics
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

import lepton
from node.app.practice.plan import SCENARIOS
from tests.bench.metrics import Metric
from tests.bench.progress import progress
from tests.tools import ROOT
from tests.tools.reference_packages import on_python_path

EXAMPLES = ROOT / "docs" / "examples"
SEEDS = 3
ROUNDS = 8
ENCODINGS = {24: {"aggregation.secure": False}, 8: {"aggregation.secure": True, "aggregation.bits": 8}}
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

    return [_compare("cnn_accuracy_loss_8_bits", run, seeds)]


def measure_lora(root: Path, seeds: int = SEEDS) -> list[Metric]:
    """The loss of accuracy of `docs/examples/trainer-lora`."""

    def run(settings: Mapping[str, Any], seed: int) -> lepton.Simulation:
        return lepton.simulate(
            EXAMPLES / "trainer-lora" / "train.py",
            [_write_texts(root / f"site-{site}.csv", site, seed) for site in range(len(TEXT_ROWS))],
            arguments=["--epochs", ROUNDS],
            files=[root / "base"],
            settings={"recipe.reproducible": True, **settings},
            seed=seed,
            quiet=True,
        )

    with on_python_path("lora"):
        subprocess.run([sys.executable, "-c", _BASE_MODEL, root / "base"], check=True, stderr=subprocess.DEVNULL)
        return [_compare("lora_accuracy_loss_8_bits", run, seeds)]


def measure_segmentation(root: Path, seeds: int = SEEDS) -> list[Metric]:
    """The loss of Dice score of `docs/examples/segmentation`, on the scans in the folder `HIPPOCAMPUS`."""
    if not (scans := os.environ.get("HIPPOCAMPUS")):
        raise ValueError("set HIPPOCAMPUS to the Decathlon's Task04_Hippocampus folder")
    example = EXAMPLES / "segmentation"
    folders = [Path(scans, name).resolve() for name in ("imagesTr", "labelsTr")]
    subprocess.run([sys.executable, example / "split.py", *folders], cwd=root, check=True)
    data = {train.parent.name: train for train in sorted(root.glob("*/train"))}

    def run(settings: Mapping[str, Any], seed: int) -> lepton.Simulation:
        recipe = {"recipe.seed": seed, "recipe.reproducible": True}
        return lepton.simulate(example / "job.toml", data, settings=recipe | settings, seed=seed, quiet=True)

    with on_python_path("segmentation"):
        return [_compare("segmentation_accuracy_loss_8_bits", run, seeds, "dice")]


def _compare(
    name: str, run: Callable[[Mapping[str, Any], int], lepton.Simulation], seeds: int, score: str = "accuracy"
) -> Metric:
    percents: dict[int, list[float]] = {bits: [] for bits in ENCODINGS}
    for seed in range(seeds):
        for bits, settings in ENCODINGS.items():
            result = run(settings, seed)
            metrics = result.rounds[-1].metrics
            rows = [result.sites[site].rows for site in metrics]
            percents[bits].append(100 * statistics.fmean((one[score] for one in metrics.values()), rows))
            progress(f"seed {seed}, {bits} bits: {score} {percents[bits][-1]:.2f}%")
    means = {bits: statistics.mean(values) for bits, values in percents.items()}
    raw = {f"{score}_{bits}_bits_percent": mean for bits, mean in means.items()}
    if seeds > 1:
        raw["sd_between_seeds"] = statistics.stdev(percents[24])
        raw["largest_loss"] = max(map(operator.sub, percents[24], percents[8], strict=True))
    return Metric(name, means[24] - means[8], raw)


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
