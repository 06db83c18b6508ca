"""Part `whole-job`: the time from a training script and idle daemons to the model's file, over NVFlare's.

Four sites train the same model with FedAvg, each for one epoch a round, on 1,000 images and one thread. Both systems
run in their deployed form with TLS on loopback: Lepton's practice network, and NVFlare's proof-of-concept deployment,
which exchanges tensors. Only Lepton has masks, a sandbox, and approvals with a trial run.

Both end with a `.pt` file. Lepton's export imports PyTorch to write it, which a `.safetensors` file would not need.

They take turns, in a network namespace of their own, because NVFlare listens on fixed ports of every interface. The
CPU times are the whole machine's, so keep it idle. Both models' test losses are among the raw numbers.
"""

import compileall
import os
import re
import runpy
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import numpy as np
import psutil

from node.app.practice.processes import ClusterError
from tests.bench.metrics import Metric, ratio
from tests.bench.progress import progress
from tests.tools import ROOT, reference_packages

WHOLE_JOBS = {"short": ("cnn", 3), "long": ("cnn", 20), "large": ("mlp", 20)}
"""Each job's model and rounds. The CNN has 50,000 weights, and the MLP 10 million."""
SITES = ("site-1", "site-2", "site-3", "site-4")
IMAGES = 1_000
SETTLE_S = 8
"""Daemons still work for a moment after they have started."""
_DIGITS = """\
import numpy as np
import torch
from torch import nn


class Net(nn.Module):
    def __init__(self, kind):
        super().__init__()
        self.kind = kind  # NVFlare reads a model's arguments from its attributes
        torch.manual_seed(0)
        if kind == "cnn":
            layers = [nn.Conv2d(1, 16, 3), nn.ReLU(), nn.MaxPool2d(2), nn.Conv2d(16, 32, 3), nn.ReLU(), nn.MaxPool2d(2)]
            layers += [nn.Flatten(), nn.Linear(800, 56), nn.ReLU(), nn.Linear(56, 10)]
        else:
            layers = [nn.Flatten(), nn.Linear(784, 2816), nn.ReLU(), nn.Linear(2816, 2816), nn.ReLU()]
            layers += [nn.Linear(2816, 10)]
        self.layers = nn.Sequential(*layers)

    def forward(self, x):
        return self.layers(x)


def load(path):
    arrays = np.load(path)
    return torch.from_numpy(arrays["x"]), torch.from_numpy(arrays["y"])


def epoch(model, x, y, number):
    torch.set_num_threads(1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)
    model.train()
    for batch in torch.randperm(len(x), generator=torch.Generator().manual_seed(number)).split(32):
        optimizer.zero_grad()
        nn.functional.cross_entropy(model(x[batch]), y[batch]).backward()
        optimizer.step()


def loss(kind, file, data):
    state, model, (x, y) = torch.load(file), Net(kind), load(data)
    model.load_state_dict(state.get("model", state))
    return nn.functional.cross_entropy(model(x), y).item()
"""
_LEPTON_SCRIPT = """\
import sys

import digits
import lepton

x, y = digits.load(lepton.data_path())
model = digits.Net(sys.argv[1])
for number in lepton.rounds(model, examples=len(x)):
    digits.epoch(model, x, y, number)
"""
_NVFLARE_SCRIPT = """\
import sys

import digits
import nvflare.client as flare

flare.init()
x, y = digits.load(f"{sys.argv[2]}/{flare.get_site_name()}.npz")
model = digits.Net(sys.argv[1])
while flare.is_running() and (received := flare.receive()) is not None:
    model.load_state_dict(received.params)
    digits.epoch(model, x, y, received.current_round)
    flare.send(flare.FLModel(params=model.state_dict(), meta={"NUM_STEPS_CURRENT_ROUND": len(x)}))
"""
_NVFLARE_JOB = """\
import os
import sys

import digits
from nvflare.app_opt.pt.recipes.fedavg import FedAvgRecipe
from nvflare.client.config import ExchangeFormat

FedAvgRecipe(
    name="whole",
    model=digits.Net(sys.argv[1]),
    min_clients=4,
    num_rounds=int(sys.argv[2]),
    train_script="nvflare_train.py",
    train_args=f"{sys.argv[1]} {os.getcwd()}",
    server_expected_format=ExchangeFormat.PYTORCH,
).export("jobs")
"""


class _System:
    """Runs the programs of one environment in the part's folder, and times the steps of its job."""

    def __init__(self, name: str, root: Path, programs: Path, variables: Mapping[str, str]) -> None:
        self._name = name
        self._root = root
        path = os.pathsep.join((str(programs), os.environ["PATH"]))
        self._environment = {**os.environ, "PATH": path, "HOME": str(root), "OMP_NUM_THREADS": "1", **variables}
        self._environment.pop("PYTHONPATH", None)
        self._commands = 0
        self.raw = {f"{name}_s": 0.0, f"{name}_cpu_s": 0.0}

    def start(self, *words: str) -> Callable[[], str]:
        """Start a command. The result waits for its output, and raises `ClusterError` if it fails."""
        self._commands += 1
        log = self._root / f"{self._name}-{self._commands}.log"
        # The daemons that it starts would keep a pipe open.
        with log.open("wb") as output:
            process = subprocess.Popen(words, cwd=self._root, env=self._environment, stdout=output, stderr=output)

        def wait() -> str:
            if process.wait():
                raise ClusterError(f"`{' '.join(words)}` failed; see {log}")
            return log.read_text()

        return wait

    def run(self, *words: str) -> str:
        return self.start(*words)()

    @contextmanager
    def step(self, step: str) -> Iterator[None]:
        progress(f"{self._name}: {step}")
        started_s, cpu_s = time.monotonic(), _machine_cpu_s()
        yield
        seconds = time.monotonic() - started_s
        self.raw[f"{self._name}_{step}_s"] = seconds
        self.raw[f"{self._name}_s"] += seconds
        self.raw[f"{self._name}_cpu_s"] += _machine_cpu_s() - cpu_s


def whole_job_metric(job: str) -> str:
    return f"{job}_job_over_nvflare"


def measure_whole_job(root: Path, job: str) -> list[Metric]:
    """The ratio of the times for one of `WHOLE_JOBS`. Give it a thread of its own, which stays in the namespace."""
    kind, rounds = WHOLE_JOBS[job]
    nvflare_programs = reference_packages.environment("nvflare")
    write_inputs(root)
    os.unshare(os.CLONE_NEWNET)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    raw = lepton_job(root, Path(sys.executable).parent, kind, rounds) | _nvflare_job(
        root, nvflare_programs, kind, rounds
    )
    loss = runpy.run_path(str(root / "digits.py"))["loss"]
    raw |= {f"{name}_test_loss": loss(kind, root / f"{name}.pt", root / "test.npz") for name in ("lepton", "nvflare")}
    return [ratio(whole_job_metric(job), raw["lepton_s"], raw["nvflare_s"], raw)]


def write_inputs(root: Path) -> None:
    """Write the scripts, and noisy images of ten patterns. Compile Lepton, as an installation does."""
    (root / "digits.py").write_text(_DIGITS)
    (root / "lepton_train.py").write_text(_LEPTON_SCRIPT)
    (root / "nvflare_train.py").write_text(_NVFLARE_SCRIPT)
    (root / "nvflare_job.py").write_text(_NVFLARE_JOB)
    generator = np.random.default_rng(0)
    patterns = generator.normal(size=(10, 1, 28, 28))
    for name in (*SITES, "test"):
        labels = generator.integers(10, size=IMAGES)
        images = patterns[labels] / 2 + generator.normal(size=(IMAGES, 1, 28, 28))
        np.savez(root / f"{name}.npz", x=images.astype(np.float32), y=labels)
    for package in ("lepton", "node"):
        compileall.compile_dir(ROOT / package, quiet=1)


def lepton_job(root: Path, programs: Path, kind: str, rounds: int) -> dict[str, float]:
    """Train `lepton.pt`, and return the times."""
    system = _System("lepton", root, programs, {})
    proposer = ("lepton", "--dir", f"net/{SITES[0]}")

    def at_every_member(*words: str) -> None:
        commands = [[word.format(site=root / site) for word in words] for site in SITES]
        started = [
            system.start("lepton", "--dir", f"net/{site}", *own) for site, own in zip(SITES, commands, strict=True)
        ]
        for wait in started:
            wait()

    system.run("lepton", "practice", "start", "net", *(f"--data={site}.npz" for site in SITES))
    try:
        time.sleep(SETTLE_S)
        with system.step("prepare"):
            system.run("lepton", "job", "new", "--script=lepton_train.py", f"--data={SITES[0]}.npz", "--", kind)
        with system.step("submit"):
            proposed = system.run(*proposer, "job", "propose", "job.toml", f"--rounds={rounds}", "--yes")
        job = re.findall(r"job ([0-9a-f]{16})", proposed)[0]
        with system.step("approve"):
            at_every_member("program", "allow", job)
            at_every_member("job", "approve", job, "--data={site}.npz", "--yes")
        with system.step("run"):
            system.run(*proposer, "job", "watch", job)
        with system.step("fetch"):
            system.run(*proposer, "model", "export", job, "--out=lepton.pt")
    finally:
        system.run("lepton", "practice", "stop", "net")
    return system.raw


def _nvflare_job(root: Path, programs: Path, kind: str, rounds: int) -> dict[str, float]:
    """Train `nvflare.pt`, and return the times."""
    system = _System("nvflare", root, programs, {"NVFLARE_POC_WORKSPACE": str(root / "poc")})
    system.run("nvflare", "poc", "prepare", "-n", str(len(SITES)), "--force")
    try:
        system.run("nvflare", "poc", "start", "--timeout", "120")
        time.sleep(SETTLE_S)
        with system.step("prepare"):
            system.run("python", "nvflare_job.py", kind, str(rounds))
        with system.step("submit"):
            submitted = system.run("nvflare", "job", "submit", "-j", str(root / "jobs/whole"))
        job = re.findall(r"[0-9a-f]{8}-[0-9a-f-]{27}", submitted)[0]
        with system.step("run"):
            system.run("nvflare", "job", "wait", job, "--interval", "0.5")
        with system.step("fetch"):
            system.run("nvflare", "job", "download", job, "-o", str(root / "result"))
    finally:
        system.run("nvflare", "poc", "stop")
    next((root / "result").rglob("FL_global_model.pt")).rename(root / "nvflare.pt")
    return system.raw


def _machine_cpu_s() -> float:
    times = psutil.cpu_times()
    return float(times.user + times.nice + times.system)
