"""A secure job on three real daemons, in which one member's link is cut in mid-transfer.

Add `-s` to see the time, traffic, memory and disk that it took. The largest model needs 18 GiB of memory.
"""

import asyncio
import copy
import json
import re
import runpy
import shutil
import time
from contextlib import suppress
from pathlib import Path

import psutil
import pytest
import safetensors.torch
import torch

from node.api import Member
from node.app.folder.settings import read_settings
from tests.tools.soak.wires import Wires

pytestmark = [pytest.mark.tier("release"), pytest.mark.real_exec, pytest.mark.timeout(1_800)]

ORGS = PROPOSER, VICTIM, THIRD = "east", "north", "west"
ROUNDS = 3
LAYERS = 16
ROWS = 8
LEARNING_RATE = 0.5
MAX_UPDATE = 2**-4
STEP = MAX_UPDATE * 2**-21
"""The resolution of an update."""
ROUND_TRAFFIC = 5 / 3
"""In models, each way: a third of two updates, a third as a backup reducer, and two sums."""
IN_FLIGHT_BYTES = 20 << 20
"""What a cut may lose in each direction: the windows of three responses. Framing and consensus add a little."""
PROGRAM = f"""
import torch
from torch import nn


class Residual(nn.Module):
    def __init__(self, width):
        super().__init__()
        generator = torch.Generator().manual_seed(0)
        weights = (torch.rand(width, width, generator=generator).sub_(0.5).div_(width**0.5) for _ in range({LAYERS}))
        self.weights = nn.ParameterList(weights)

    def forward(self, x):
        for weight in self.weights:
            x = x + torch.tanh(x @ weight)
        return x


def build_model(config):
    return Residual(config["width"])


def load_data(path, config):
    return tuple(torch.load(path))


def loss(model, batch):
    inputs, targets = batch
    return (model(inputs) - targets).square().mean()
"""


@pytest.mark.parametrize(
    ("width", "cut_s", "cut_at"),
    [
        # `cut_at` is how many models the victim has received by then. The start file is the first.
        pytest.param(1_280, 20, 0.7, id="start-file"),
        pytest.param(1_280, 20, 1 + ROUND_TRAFFIC + 0.6, id="updates"),
        pytest.param(1_280, 20, 1 + ROUND_TRAFFIC + 1.5, id="sums"),
        pytest.param(4_096, 120, 1 + ROUND_TRAFFIC + 0.6, id="gigabyte"),
    ],
)
async def test_a_transfer_resumes_after_a_cut(tmp_path, tools, width, cut_s, cut_at):
    model_bytes = 4 * LAYERS * width**2
    assert width < 4_096 or model_bytes == 1 << 30
    if psutil.virtual_memory().available < 18 * model_bytes or shutil.disk_usage(tmp_path).free < 24 * model_bytes:
        pytest.skip(f"needs {18 * model_bytes >> 30} GiB of free memory and {24 * model_bytes >> 30} GiB of disk")
    job_file = write_job(tmp_path, width)
    site = tools.Site(tmp_path / "net", ORGS)
    usage = Usage(site)
    try:
        async with Wires(site.orgs, lambda: {org: site.pid(org) for org in ORGS}, metered=True) as wires:
            site.found("large", addresses=wires.addresses)
            for org in ORGS:
                wires.lead_to(org, read_settings(site.folder(org)).listen)
            await site.start()
            async with asyncio.TaskGroup() as group:
                watching = group.create_task(usage.watch())
                cutting = group.create_task(cut(wires, cut_at * model_bytes, cut_s, usage))
                job = await start_job(site, job_file, width, usage)
                results = [await result_at(site, org, job, usage) for org in ORGS]
                usage.note("all members have the result")
                assert cutting.done()
                watching.cancel()
        site.stop()
        usage.report(model_bytes, wires)

        tools.assert_clean(site.logs())
        assert all(site.training_round(THIRD, job, at).candidates == ORGS for at in range(1, ROUNDS + 1))
        allowance = 0.005 * model_bytes * ROUNDS + IN_FLIGHT_BYTES
        assert 0 < wires.received[VICTIM] - (1 + ROUNDS * ROUND_TRAFFIC) * model_bytes < allowance
        # During the cut, the others may get the victim's sum from its backup reducer.
        assert -2 / 3 * model_bytes < wires.sent[VICTIM] - ROUNDS * ROUND_TRAFFIC * model_bytes < allowance
        assert len({result["model"] for result in results}) == 1
        assert_equals_plain_pytorch(Path(results[ORGS.index(VICTIM)]["model_path"]), tmp_path / "program.py", width)
    finally:
        site.stop()
        for org in ORGS:
            for folder in ("models", "inputs"):
                shutil.rmtree(site.folder(org) / folder, ignore_errors=True)


def write_job(folder, width):
    (folder / "program.py").write_text(PROGRAM)
    recipe = {
        "seed": 0,
        "model": {"kind": "program", "file": "program.py", "config": {"width": width}},
        "training": {"epochs": 1, "batch_rows": ROWS, "optimiser": "sgd", "learning_rate": LEARNING_RATE},
    }
    aggregation = {"secure": True, "bits": 32, "max_update": MAX_UPDATE}
    job = {"name": "large", "purpose": "tests", "rounds": ROUNDS, "aggregation": aggregation, "recipe": recipe}
    (folder / "job.json").write_text(json.dumps(job))
    return folder / "job.json"


def data_of(org, width):
    """The member's inputs and targets."""
    return torch.randn(2, ROWS, width, generator=torch.Generator().manual_seed(1 + ORGS.index(org)))


async def start_job(site, job_file, width, usage):
    async with Member(site.folder(PROPOSER)) as member:
        job = (await member.jobs.propose(job_file)).id
    usage.note("proposed")
    await site.same_head()
    # The victim is last, because the ledger of three members stops while one is cut off.
    for org in (PROPOSER, THIRD, VICTIM):
        torch.save(data_of(org, width), site.folder(org) / "rows.bin")
        async with Member(site.folder(org)) as member:
            await member.programs.allow(job_file.with_name("program.py"))
            await member.jobs.approve(job, site.folder(org) / "rows.bin")
    return bytes.fromhex(job)


async def cut(wires, received_bytes, cut_s, usage):
    await wires.until_received(VICTIM, received_bytes)
    for other in (PROPOSER, THIRD):
        wires.cut(VICTIM, other)
    usage.note(f"cut, after {wires.received[VICTIM] / 1e6:,.0f} MB")
    await asyncio.sleep(cut_s)
    wires.heal()
    usage.note("healed")


async def result_at(site, org, job, usage):
    async with site.client(org) as client:
        while (found := (await client.jobs(job))[0])["state"] != "done" or not found["model_path"]:
            assert found["state"] in ("proposed", "preparing", "training", "done"), found["reason"]
            usage.note(f"round {found['training_round']}, {found['phase']}, absent: {found['absent']}")
            await asyncio.sleep(0.5)
    return found


def assert_equals_plain_pytorch(path, program_file, width):
    """FedAvg with equal weights. Without the victim's update in one round, the error would be far larger."""
    program = runpy.run_path(str(program_file))
    model = program["build_model"]({"width": width})
    for _ in range(ROUNDS):
        total = [torch.zeros_like(value) for value in model.parameters()]
        for org in ORGS:
            local = copy.deepcopy(model)
            program["loss"](local, data_of(org, width)).backward()
            torch.optim.SGD(local.parameters(), lr=LEARNING_RATE).step()
            changes = (new.data - old.data for new, old in zip(local.parameters(), model.parameters(), strict=True))
            for sum_, change in zip(total, changes, strict=True):
                sum_ += change
                assert 1_000 * STEP < change.abs().max() < MAX_UPDATE
        for value, sum_ in zip(model.parameters(), total, strict=True):
            value.data += sum_ / len(ORGS)
    result = safetensors.torch.load_file(path)
    error = max(float((result[name] - value).abs().max()) for name, value in model.state_dict().items())
    print(f"largest difference from plain PyTorch: {error:.2g}, or {error / STEP:.1f} steps")
    assert error < 2 * ROUNDS * STEP


class Usage:
    """A timeline, and each member's peak memory and disk."""

    def __init__(self, site):
        self._site, self._started_s, self._last = site, time.monotonic(), ""
        self._peaks = {org: dict.fromkeys(("daemon", "worker", "both at once", "disk"), 0) for org in ORGS}

    def note(self, event):
        if event != self._last:
            print(f"{time.monotonic() - self._started_s:6.1f} s  {event}", flush=True)
        self._last = event

    async def watch(self):
        while True:
            await asyncio.to_thread(self._sample)
            await asyncio.sleep(0.5)

    def _sample(self):
        for org, peaks in self._peaks.items():
            # Processes and files come and go.
            with suppress(OSError, psutil.Error):
                daemon = psutil.Process(self._site.pid(org))
                family = [daemon, *daemon.children(recursive=True)]
                now = {
                    "daemon": peak_bytes(daemon),
                    "worker": max(map(peak_bytes, family[1:]), default=0),
                    "both at once": sum(process.memory_info().rss for process in family),
                    "disk": sum(path.stat().st_size for path in self._site.folder(org).rglob("*")),
                }
                peaks.update({name: max(peaks[name], size) for name, size in now.items()})

    def report(self, model_bytes, wires):
        print(f"model: {model_bytes / 1e6:,.0f} MB")
        for org, peaks in self._peaks.items():
            sizes = {**peaks, "sent": wires.sent[org], "received": wires.received[org]}
            print(f"{org}: {', '.join(f'{name} {size / 1e6:,.0f} MB' for name, size in sizes.items())}")


def peak_bytes(process):
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{process.pid}/status").read_text())
    return int(found[1]) << 10 if found else 0
