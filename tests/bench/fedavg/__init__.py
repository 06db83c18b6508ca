"""Parts `accuracy-fedavg-*`: a script with default settings, so secure and in 8 bits, beside a plain FedAvg loop.

`train.py` runs in the simulator, and `plain.py` without Lepton. With one seed, both have the same initial model and
batches. The result is the difference of their mean held-out losses, over the plain loop's range between seeds.
"""

import json
import shutil
import statistics
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

import lepton
from tests.bench.fedavg import data
from tests.bench.metrics import Metric
from tests.bench.progress import progress
from tests.tools.reference_packages import on_python_path

ROUNDS = 8
SEEDS = (0, 1, 2)
WORKLOADS = {"resnet": data.digits, "minilm": data.docstrings, "recommender": data.purchases}
NOISE_MIN = 0.02
"""A round with less noise, relative to its update, was not narrow."""
_PRETRAINED = {"resnet": "timm/resnet18.a1_in1k", "minilm": "sentence-transformers/all-MiniLM-L6-v2"}
# One worker reuses its connection. A new one fails in httpcore2 2.19 if HF_HUB_ETAG_TIMEOUT is very large.
_DOWNLOAD = """\
import sys, huggingface_hub
files = ["config.json", "model.safetensors", "tokenizer.json", "tokenizer_config.json"]
huggingface_hub.snapshot_download(sys.argv[1], allow_patterns=files, local_dir="base", max_workers=1)
"""


def measure_fedavg(root: Path, workload: str, rounds: int) -> list[Metric]:
    """Raises `ValueError` if a round was not narrow, and `CalledProcessError` if a padding row is not zero."""
    _write_files(root, workload)
    with on_python_path("pretrained"):
        if workload in _PRETRAINED:
            subprocess.run([sys.executable, "-c", _DOWNLOAD, _PRETRAINED[workload]], cwd=root, check=True)
        noise = np.concatenate([_simulate(root, seed, rounds) for seed in SEEDS])
        progress("the plain loop")
        subprocess.run([sys.executable, "plain.py", *map(str, (rounds, *SEEDS))], cwd=root, check=True)
    scores = json.loads((root / "scores.json").read_text())
    raw = _summary(scores, "loss") | _summary(scores, "accuracy_percent")
    raw |= {"noise_min_percent": 100 * noise.min(), "noise_max_percent": 100 * noise.max()}
    gap = raw["lepton_mean_loss"] - raw["plain_mean_loss"]
    scatter = np.ptp([score["loss"] for score in scores["plain"]])
    return [Metric(f"{workload}_loss_gap_over_scatter", gap / scatter, raw)]


def _write_files(root: Path, workload: str) -> None:
    sources = Path(__file__).parent
    for name in ("train.py", "plain.py", "member.py"):
        shutil.copy(sources / name, root)
    shutil.copy(sources / f"{workload}.py", root / "workload.py")
    names = [*(f"member-{number}" for number in range(data.MEMBERS)), "held-out"]
    for name, (inputs, labels) in zip(names, WORKLOADS[workload](), strict=True):
        np.savez(root / name, inputs=inputs, labels=labels)


def _simulate(root: Path, seed: int, rounds: int) -> np.ndarray:
    """Write Lepton's model, and return each round's noise."""
    progress(f"Lepton with seed {seed}")
    outputs = root / f"outputs-{seed}"
    result = lepton.simulate(
        root / "train.py",
        sorted(root.glob("member-*.npz")),
        arguments=[seed],
        rounds=rounds,
        seed=seed,
        files=list(root.glob("base")),
        out=root / f"lepton-{seed}.pt",
        outputs=outputs,
        accept=["shared-table:item.weight"],
        quiet=True,
    )
    noise = _noise(outputs)
    if not any("rounded to 8 bits" in note for note in result.notes) or noise.min() < NOISE_MIN:
        raise ValueError(f"not all rounds had 8 bits: their noise is {noise}, and the notes are {result.notes}")
    return noise


def _noise(outputs: Path) -> np.ndarray:
    """Each global model's distance from the mean of the members' models, over the length of their mean update."""
    samples = [dict(np.load(path)) for path in outputs.rglob("samples.npz")]
    received = samples[0]["received"]
    exact = np.mean([sample["trained"] for sample in samples], axis=0, dtype=np.float64)
    return np.linalg.norm(received[1:] - exact, axis=1) / np.linalg.norm(exact - received[:-1], axis=1)


def _summary(scores: Mapping[str, Sequence[Mapping[str, float]]], name: str) -> dict[str, float]:
    raw = {f"{model}_mean_{name}": statistics.mean(score[name] for score in scores[model]) for model in scores}
    for model in ("plain", "lepton"):
        raw |= {f"{model}_seed_{seed}_{name}": score[name] for seed, score in zip(SEEDS, scores[model], strict=True)}
    return raw
