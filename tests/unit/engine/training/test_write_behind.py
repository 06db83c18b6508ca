"""A large model is synced while the next round trains, and before its digest is reported."""

import asyncio
import errno
import os
import threading

import pytest

from node.base.types import Digest
from node.edge.storage.files import Files
from node.engine.training.file_drafts import BEHIND_BYTES_MIN
from node.ledger.contracts.training import Phase
from tests.tools.training import TrainingWorld
from tests.tools.virtual_time import VirtualLoop

pytestmark = pytest.mark.tier("ci")

JOB = Digest(bytes(32))
LENGTH = BEHIND_BYTES_MIN // 4 + 3
REPORTS = ("have", "commit-from")


class RealLoop(VirtualLoop):
    """Has real threads, so that the members continue while one waits for its disk."""

    __init__ = asyncio.SelectorEventLoop.__init__
    time = asyncio.SelectorEventLoop.time


class SlowDisk:
    """Holds up the last sync of m0's model of round 1, and records what m0 submits."""

    def __init__(self, world, monkeypatch):
        self.world, self.may_sync, self.is_synced, self.too_early = world, threading.Event(), False, []
        self.path = world.members["m0"].folder / "models" / world.id.hex()[:16] / "round-1.safetensors"
        sync_folder, take = Files.sync_folder, world.take

        def slow(files, folder):
            is_held = folder == self.path.parent and self.path.exists()
            if is_held:
                self.may_sync.wait()
            sync_folder(files, folder)
            self.is_synced |= is_held

        def observed(org, method, payload):
            has_summed = world.job.training_round > 1 or world.job.phase is Phase.CLOSING
            if org == "m0" and method in REPORTS and has_summed and not self.is_synced:
                self.too_early.append(method)
            take(org, method, payload)

        monkeypatch.setattr(Files, "sync_folder", slow)
        world.take = observed


async def until(holds):
    async with asyncio.timeout(120):
        while not holds():  # noqa: ASYNC110 threads give no event
            await asyncio.sleep(0.01)


@pytest.mark.parametrize("count", [2, 4], ids=["needed", "outvoted"])
def test_the_next_round_trains_during_the_sync_and_nothing_is_reported_before_it(tmp_path, monkeypatch, count):
    async def run():
        async with TrainingWorld(tmp_path, count, length=LENGTH, progress_deadline_ms=600_000) as world:
            disk, (slow, *others) = SlowDisk(world, monkeypatch), world.members.values()
            try:
                world.approve()
                await until(lambda: slow.learner.trainings == 2)
                # The others store their next update and report the model, for which m0 has had as much time.
                await until(lambda: all(list((one.folder / "inputs").glob("*-2.sealed")) for one in others))
                await until(lambda: len(world.record(1).haves) == count - 1 or world.job.training_round == 2)
                await asyncio.sleep(0.5)
                assert not disk.is_synced
                assert world.job.training_round == (1 if count == 2 else 2)
            finally:
                disk.may_sync.set()
            await world.until(lambda job: not job.active, 120)
            await world.finished()
            assert (disk.too_early, slow.learner.trainings) == ([], 2)
            assert world.record(2).candidates == tuple(world.orgs)

    with asyncio.Runner(loop_factory=RealLoop) as runner:
        runner.run(run())


@pytest.mark.virtual_time
@pytest.mark.parametrize("failures", [1, 5])
async def test_a_model_that_cannot_be_synced_is_not_reported_until_it_is(tmp_path, monkeypatch, failures):
    rename, errors, stored_at_report = Files.rename, [], []

    def failing(files, path, target):
        if target.name == "round-1.safetensors" and "m0" in target.parts and len(errors) < failures:
            errors.append(target)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        rename(files, path, target)

    def observe(job):
        if errors and (job.training_round > 1 or any(have.org == "m0" for have in job.current.haves)):
            stored_at_report.append(errors[0].exists())

    monkeypatch.setattr(Files, "rename", failing)
    async with TrainingWorld(tmp_path, 2, length=LENGTH, minimum=2, progress_deadline_ms=60_000) as world:
        world.on_change = observe
        world.approve()
        await world.finished()

    assert (len(errors), set(stored_at_report)) == (failures, {True})
