"""Collects the results that others report for this member's tasks, and judges them."""

import asyncio
import json
import random
import shutil
from collections import Counter, defaultdict
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from node.base.jsonreader import JsonArray
from node.base.types import Digest, OrgId
from node.base.work import FILES_BYTES_MAX, ItemResult, WorkError
from node.core.tasks import Collect
from node.core.tasks.owner import as_reason
from node.engine.exchange import CorruptSources, Fetcher, File, Search, Watch
from node.engine.exchange.fetching import Piece
from node.engine.tasks.documents import DocumentError, Outcome, read_results, results_bytes_max, same
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.requests import TaskResult, TaskResultFile
from node.engine.tasks.runner import Place, RangeRunner
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.tasks import Due, RangeId, Task, Verdict
from node.ledger.contracts.tasks.types import AGAIN_MAX

SHOWN_CHARACTERS_MAX = 200
REPEATS_MIN = 2
REPEATS_MAX = 30
REPEATS_S = 10.0
"""Before a runner is blamed, an item is repeated for about this long: one with few possible values agrees by chance."""


@dataclass(frozen=True, slots=True)
class Judged:
    """What came of a reported range."""

    judgement: Verdict | None
    """None if the runner didn't give the result; it is asked again."""
    is_tried: bool = False
    """Whether an item was run again."""
    broken: str | None = None
    """Why it fails here, too; None if it doesn't."""


@dataclass(frozen=True, slots=True)
class _Sample:
    """The item of a range that may be run again: a failed one if there is any."""

    item: int
    outcome: Outcome


class Collector:
    """Judges for one member."""

    def __init__(
        self, org: OrgId, fetcher: Fetcher, inputs: InputStore, task_store: TaskStore, runner: RangeRunner
    ) -> None:
        self._org = org
        self._fetcher = fetcher
        self._inputs = inputs
        self._task_store = task_store
        self._runner = runner
        self._fetching: defaultdict[OrgId, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One document of each runner at a time, so that many ranges cannot multiply the memory that one takes."""
        self._absences: Counter[OrgId] = Counter()

    async def judge(self, what: Collect, task: Task, price_ms: int, where: Place) -> Judged:
        """Fetch a result, run an item again where that is wanted, and keep what is right. Raises `OSError`.

        `price_ms` is the price of an item if none is run again.
        """
        due, stage = what.due, await asyncio.to_thread(self._task_store.new_stage)
        try:
            try:
                sample = await self._stage_in_turn(what, stage)
            except (DocumentError, CorruptSources) as error:
                return await self._refused(due, f"the result for item {due.start} can't be used: {error}")
            if sample is None:
                return Judged(None)
            is_tried, broken, has_failed = False, None, sample.outcome.failure is not None
            if what.is_checked or (has_failed and not task.terms.sources):
                # Where this machine can't run the program at all, results count as they come.
                with suppress(WorkError):
                    (here,) = await self._runner.again(due.task, task, sample.item, where)
                    if (why := await self._fault(due, task, sample, here, where)) is not None:
                        return await self._refused(due, f"item {sample.item} {why}")
                    price_ms = max(1, round(here.seconds * 1000))
                    is_tried, broken = True, here.failure if has_failed else None
            await asyncio.to_thread(self._task_store.keep_results, RangeId(due.task, due.start), what.count, stage)
            return Judged(Verdict(due.start, due.runner, price_ms, ""), is_tried, broken)
        finally:
            await asyncio.to_thread(shutil.rmtree, stage, ignore_errors=True)

    async def _fault(self, due: Due, task: Task, sample: _Sample, here: ItemResult, where: Place) -> str | None:
        """Why the runner's outcome is wrong; None if it is right, or if this member cannot reproduce its own."""
        tolerance = (await self._inputs.get(due.task, task)).tolerance
        why = await asyncio.to_thread(self._difference, due.runner, here, sample.outcome, tolerance)
        if why is None:
            return None
        # A new process shows randomness drawn at import, and several runs in it show state kept between items.
        repeats = max(REPEATS_MIN, min(REPEATS_MAX, int(REPEATS_S / max(here.seconds, 0.001))))
        repeated = await self._runner.again(due.task, task, sample.item, where, repeats=repeats)
        if await asyncio.to_thread(
            lambda: all(one.failure is None and same(here.value, one.value, tolerance) for one in repeated)
        ):
            return why
        await asyncio.to_thread(self._task_store.mark_unreproducible, due.task)
        return None

    async def _stage_in_turn(self, what: Collect, stage: Path) -> _Sample | None:
        """None if the runner did not give this result, or another one while this waited for its turn."""
        runner = what.due.runner
        absences = self._absences[runner]
        async with self._fetching[runner]:
            if self._absences[runner] != absences:
                return None
            sample = await self._stage(what, stage)
            self._absences[runner] += sample is None
            return sample

    async def _stage(self, what: Collect, stage: Path) -> _Sample | None:
        """Fetch a result with its files into the folder. Raises `DocumentError`, `CorruptSources`, `OSError`."""
        due = what.due
        piece = File(TaskResult(due.task, due.start), what.result, results_bytes_max(what.count))
        if not await self._fetch(piece, due.runner):
            return None
        outcomes = await asyncio.to_thread(lambda: read_results(piece.content, what.count))
        failed, with_files = await asyncio.to_thread(_survey, outcomes)
        for index in with_files:
            if not await self._fetch_files(due, index, await asyncio.to_thread(_outcome, outcomes, index), stage):
                return None
        await asyncio.to_thread(self._task_store.stage_results, stage, due.runner, outcomes)
        index = random.choice(failed or range(what.count))
        return _Sample(due.start + index, await asyncio.to_thread(_outcome, outcomes, index))

    def _difference(self, runner: OrgId, here: ItemResult, there: Outcome, tolerance: float) -> str | None:
        """What differs between two results of an item, in words; None if nothing does, or the item failed here."""
        if here.failure is not None:
            return None
        if there.failure is not None:
            return f"failed at {runner} ({there.failure[:SHOWN_CHARACTERS_MAX]}), and not at {self._org}"
        if same(here.value, there.value, tolerance):
            return None
        return f"gave {_shown(there.value)} at {runner}, and {_shown(here.value)} at {self._org}"

    async def _fetch(self, piece: Piece, runner: OrgId) -> bool:
        """Whether the runner gave it. Raises `CorruptSources`, `OSError`."""
        noticed = asyncio.Event()
        watch = Watch(unobtainable=lambda _reason: noticed.set())
        work = asyncio.ensure_future(self._fetcher.fetch(Search(piece, lambda: [runner], watch=watch)))
        absent = asyncio.ensure_future(noticed.wait())
        try:
            await asyncio.wait((work, absent), return_when=asyncio.FIRST_COMPLETED)
            if work.done():
                await work
            return work.done()
        finally:
            absent.cancel()
            work.cancel()
            await asyncio.gather(work, absent, return_exceptions=True)

    async def _fetch_files(self, due: Due, index: int, outcome: Outcome, stage: Path) -> bool:
        """Whether the runner gave all files of an item. Raises `CorruptSources`, `OSError`."""
        left_bytes = FILES_BYTES_MAX
        for name, digest in outcome.files.items():
            piece = File(TaskResultFile(due.task, due.start, index, name), Digest(bytes.fromhex(digest)), left_bytes)
            if not await self._fetch(piece, due.runner):
                return False
            content = piece.content
            left_bytes -= len(content)
            await asyncio.to_thread(self._task_store.stage_file, stage, due.start + index, name, content)
        return True

    async def _refused(self, due: Due, fault: str) -> Judged:
        """A judgement by which the runner takes no further part, and others do anew what it did."""
        spans = await asyncio.to_thread(self._task_store.forget_results, due.task, due.runner)
        return Judged(Verdict(due.start, due.runner, 0, as_reason(fault), tuple(spans[:AGAIN_MAX])))


def _survey(outcomes: JsonArray[Outcome]) -> tuple[list[int], list[int]]:
    """The indexes of the items that failed, and of those that gave a value and files."""
    failed, with_files = [], []
    for index, one in enumerate(outcomes):
        if one.failure is not None:
            failed.append(index)
        elif one.files:
            with_files.append(index)
    return failed, with_files


def _outcome(outcomes: JsonArray[Outcome], index: int) -> Outcome:
    return outcomes[index]


def _shown(value: Any) -> str:
    """A value as far as it has room in a sentence."""
    text = json.dumps(value)
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}…"
