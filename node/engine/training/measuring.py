"""This member's two passes over a narrow update: it stores and measures its steps, and later reads them to encode.

Invariants:

- A member has one measure for each round and base, because two under the same masks would publish the difference of
  its peaks. So the steps and their seed are on disk before the journal has the measure, and the journal has it before
  it leaves. The stored steps always give the same measure.
- A member that has lost measured steps sits the round out. Other steps could also exceed the round's ranges.
- The steps are deleted once the masked update is on disk.

Unless the model is large, the steps also stay in memory, so their file is read again only after a restart.
"""

import asyncio
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import partial

import numpy as np

from node.base.buffers.storage import in_memory, stays_on_disk
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.core.averaging.sum import Contribution, Int32s, Layout
from node.core.averaging.sum.peaks import Groups, MeasuredSteps, Peaks, pieces_of
from node.engine.training.algorithms.interface import State
from node.engine.training.heartbeat import Heartbeat
from node.engine.training.secure import SecureAggregation
from node.engine.training.secure.holding import round_without_format
from node.engine.training.step import Services, Step
from node.engine.training.stored_steps import HeldSteps, StepsFile, StepsHeader, StepsLostError

STEPS_LOST = Message.of(
    "The training result that it has measured is missing or damaged, as after a restore from a backup"
)
OTHER_FORMAT = Message.of(
    "The ledger shows another format for the round than the one in which this member has encoded its update. A quorum "
    "may have forged the ledger's state: compare your ledger with those of members that you trust"
)


@dataclass(frozen=True, slots=True)
class Measurer:
    """Methods raise `LearnerError`, `RuleError` and `OSError`. `base` is the state that the round starts from."""

    services: Services
    secure: SecureAggregation

    async def store(self, step: Step, base: State, contribution: Contribution, seed: bytes) -> bytes:
        """Store the steps of a new update with the secret `seed`, and return their masked measure."""
        step.running.data.steps = None
        async with Heartbeat("measuring its update", step.watch, self.services.clock):
            masked, held = await asyncio.to_thread(self._store, step, base, contribution, seed)
        step.running.data.steps = held
        return masked

    async def header(self, step: Step) -> StepsHeader | None:
        """That of the stored steps for the round's base and scale, if there are any."""
        try:
            header = await asyncio.to_thread(lambda: self._file(step).header())
        except StepsLostError:
            return None
        is_for_round = (header.length, header.exponent) == (step.job.length, step.record.exponent)
        return header if is_for_round else None

    async def measure_again(self, step: Step, base: State, header: StepsHeader) -> bytes | None:
        """The masked measure of the stored steps; None if they are damaged."""
        try:
            async with Heartbeat("checking its stored update", step.watch, self.services.clock):
                return await asyncio.to_thread(self._measure_again, step, base, header)
        except StepsLostError:
            return None

    def steps(self, step: Step, header: StepsHeader) -> Contribution:
        """The stored steps. Reading them can raise `StepsLostError`. Blocking."""
        held = step.running.data.steps
        if held is not None and held.header == header:
            return MeasuredSteps([held.values], header.length, header.norm)
        return MeasuredSteps(self._file(step).pieces(header), header.length, header.norm)

    async def delete(self, step: Step) -> None:
        """Delete the round's steps, if there are any."""
        step.running.data.steps = None
        path = self.services.store.steps_path(step.job.id, step.record.training_round)
        await asyncio.to_thread(partial(path.unlink, missing_ok=True))

    def _store(
        self, step: Step, base: State, contribution: Contribution, seed: bytes
    ) -> tuple[bytes, HeldSteps | None]:
        assert contribution.norm is not None, "the policy's `norm_max` also applies to stored steps"
        peaks = Peaks(self._groups(step, base))
        header = StepsHeader(seed, contribution.length, step.record.exponent, contribution.norm.hex())
        pieces = _measuring(step, peaks, pieces_of(contribution))
        held = None
        size = 4 * contribution.length
        if not stays_on_disk(size):
            held = HeldSteps(header, np.frombuffer(in_memory(size), np.int32))
            pieces = _copying(pieces, held.values)
        self._file(step).write(header, pieces)
        return self._masked(step, peaks, seed), held

    def _measure_again(self, step: Step, base: State, header: StepsHeader) -> bytes:
        peaks = Peaks(self._groups(step, base))
        for _ in _measuring(step, peaks, self._file(step).pieces(header)):
            pass
        return self._masked(step, peaks, header.seed)

    def _masked(self, step: Step, peaks: Peaks, seed: bytes) -> bytes:
        # Masks with only the cohort would let a forged ledger obtain the total of a subset.
        peers = self.services.others(step.job.terms.participants)
        blur = round_without_format(step.job, step.record).derive(seed, "peak blur")
        return peaks.masked(self.services.org, blur, self.secure.pair_secrets(step, "measure masks", peers))

    def _groups(self, step: Step, base: State) -> Groups:
        return self.services.algorithm(step.job).groups(base)

    def _file(self, step: Step) -> StepsFile:
        path = self.services.store.steps_path(step.job.id, step.record.training_round)
        return StepsFile(path, self.secure.steps_sealer(step))


async def measured_layout(services: Services, step: Step, base: State) -> Layout:
    """The layout of a round whose format is fixed. Raises `LearnerError` and `RuleError`."""
    levels = step.job.levels_in(step.record.training_round)
    if levels is None:
        raise LearnerError(f"The ledger has no format for round {step.record.training_round}.")
    async with Heartbeat("reading the model", step.watch, services.clock):
        groups = await asyncio.to_thread(services.algorithm(step.job).groups, base)
    return groups.with_levels(levels)


def _measuring(step: Step, peaks: Peaks, pieces: Iterable[Int32s]) -> Iterator[Int32s]:
    step.watch.progress.restart(4 * step.job.length)
    for piece in pieces:
        peaks.add(piece)
        step.watch.progress.add(piece.nbytes)
        yield piece


def _copying(pieces: Iterable[Int32s], out: Int32s) -> Iterator[Int32s]:
    at = 0
    for piece in pieces:
        out[at : at + piece.size] = piece
        at += piece.size
        yield piece
