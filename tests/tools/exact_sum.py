"""The smallest useful `Algorithm`: adds up 61-bit integers exactly. Only tests register it.

The recipe is `{"algorithm": "exact-sum", "count": N}`, and a member's data is a file with N integers, one per line.
The state lists each round's totals, so it grows while the summed vector keeps its size.
"""

import asyncio
import json
from collections.abc import Mapping
from pathlib import Path

import numpy as np

from node.base.ml.ports import LearnerError, Statistics
from node.base.types import OrgId
from node.core.averaging.sum import Contribution, Integers, Layout, Total, limbs
from node.engine.training.algorithms.interface import Algorithm, Initial, Site, State
from node.learning.spec.job import JobSpec
from node.ledger.contracts.training import TrainingRound

NAME = "exact-sum"
LIMBS = 3
MAGNITUDE_MAX = 1 << 61
COUNT_MAX = 10_000


class ExactSum(Algorithm):
    async def statistics(self, data: Path) -> Statistics:
        return Statistics(b"", rows=len(await self._read(data)))

    def check_statistics(self, blob: bytes) -> None:
        if blob:
            raise LearnerError("This job shares no statistics.")

    async def initial(self, statistics: Mapping[OrgId, bytes], start: bytes | None) -> Initial:
        return Initial(State(b""), length=LIMBS * self._count)

    def open(self, file: bytes) -> State:
        return State(file)

    def layout(self, state: State) -> Layout:
        if self.job.length != LIMBS * self._count:
            raise LearnerError("The ledger's length is not the one that the recipe states.")
        return Layout.of(self.job)

    async def contribute(self, state: State, record: TrainingRound, site: Site) -> Contribution:
        _, numbers = await site.load(self._read)
        return Integers(limbs.split_balanced(np.array(numbers, dtype=object), LIMBS))

    def advance(self, state: State, record: TrainingRound, total: Total, previous: Path | None) -> State:
        totals = limbs.join(total.values().reshape(LIMBS, -1))
        return State(bytes(state.body) + json.dumps(totals.tolist()).encode() + b"\n")

    @property
    def _count(self) -> int:
        count = JobSpec.parse(self.job.terms.recipe).as_json().get("count")
        if type(count) is not int or not 1 <= count <= COUNT_MAX:
            raise LearnerError(f"Invalid recipe: count must be an integer from 1 to {COUNT_MAX}.")
        return count

    async def _read(self, data: Path) -> list[int]:
        try:
            numbers = [int(line) for line in (await asyncio.to_thread(data.read_text)).split()]
        except ValueError as error:
            raise LearnerError("Every line must be an integer.") from error
        if len(numbers) != self._count or any(abs(number) >= MAGNITUDE_MAX for number in numbers):
            raise LearnerError(f"The file must have {self._count} integers of at most 61 bits.")
        return numbers
