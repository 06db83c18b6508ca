"""Part `predict-row`: the CPU time of `models.predict` on a CSV file of one row, over that of release 0.8.0.

That release trains both models on 20,000 generated rows. Each release then has a process that has predicted once, and
the two take turns. Each time is a median. Their predictions must agree.
"""

import math
import secrets
import statistics
import subprocess
import sys
from pathlib import Path

from tests.bench.crew import environment_for
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress
from tests.bench.whole_tables import LABEL, run_python, write_patients
from tests.tools import ROOT
from tests.tools.previous_release import RELEASE_0_8

ROW_METRICS = ("mlp_row_over_0_8", "trees_row_over_0_8")
_ROWS = 20_000
_TURNS = 21
_SERVER = """
import asyncio, sys, time
from node.api import Member

async def serve():
    async with Member("member") as member:
        for line in sys.stdin:
            since = time.process_time()
            (answer,) = (await member.models.predict(line.strip(), "row.csv")).answers
            print(time.process_time() - since, answer, flush=True)

asyncio.run(serve())
"""
"""The blocking API of release 0.8.0 fails on Python 3.14."""


def measure_single_row(root: Path, seed: int) -> list[Metric]:
    """`ROW_METRICS`."""
    released = RELEASE_0_8.extract(root / "release", "node", "lepton")
    _train(root, released, seed)
    write_patients(root / "row.csv", 1, seed, site=1)
    with _server(root, ROOT, "now") as now, _server(root, released, "before") as before:
        return [_compare(model, now, before) for model in ("mlp", "trees")]


def _train(root: Path, code: Path, seed: int) -> None:
    table = write_patients(root / "patients.csv", _ROWS, seed)
    # An MLP's size doesn't depend on its rounds.
    for model, drafting, training in (("mlp", "", "--rounds 1"), ("trees", "--model trees", "")):
        progress(f"training the {model}")
        _lepton(root, code, f"job new {table.name} --label {LABEL} --out {model}.toml {drafting}")
        _lepton(root, code, f"simulate {model}.toml --data {table.name} --sites 1 --out {model}.safetensors {training}")


def _lepton(folder: Path, code: Path, words: str) -> None:
    run_python(folder, "-P", "-m", "node.cli", "--dir", "member", *words.split(), environment=environment_for(code))


def _server(root: Path, code: Path, name: str) -> subprocess.Popen[str]:
    """A process that predicts the row with each model that its input names. It has a member of its own release."""
    folder = root / name
    folder.mkdir()
    (folder / "row.csv").write_bytes((root / "row.csv").read_bytes())
    (folder / "passphrase").touch(0o600)
    (folder / "passphrase").write_text(secrets.token_hex(16))
    _lepton(folder, code, "init --org solo --passphrase-file passphrase")
    return subprocess.Popen(
        [sys.executable, "-P", "-c", _SERVER],
        cwd=folder,
        env=environment_for(code) | {"OMP_NUM_THREADS": "1"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def _compare(model: str, now: subprocess.Popen[str], before: subprocess.Popen[str]) -> Metric:
    own_s, released_s = [], []
    for _ in range(1 + _TURNS):
        (cpu_s, answer), (released_cpu_s, expected) = _predict(now, model), _predict(before, model)
        if not math.isclose(answer, expected, abs_tol=1e-6):
            raise ValueError(f"the {model} predicts {answer}, but {expected} with release 0.8.0")
        own_s.append(cpu_s)
        released_s.append(released_cpu_s)
    raw = {"lepton_cpu_s": statistics.median(own_s[1:]), "released_cpu_s": statistics.median(released_s[1:])}
    return ratio(f"{model}_row_over_0_8", raw["lepton_cpu_s"], raw["released_cpu_s"], raw)


def _predict(server: subprocess.Popen[str], model: str) -> tuple[float, float]:
    """The CPU time of one call, and its prediction."""
    assert server.stdin is not None, "the input is piped"
    assert server.stdout is not None, "the output is piped"
    print(f"../{model}.safetensors", file=server.stdin, flush=True)
    cpu_s, answer = map(float, server.stdout.readline().split())
    return cpu_s, answer
