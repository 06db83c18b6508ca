"""Collects the results that others report for this member's tasks, and judges them."""

import asyncio
import json
import random
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from node.base.types import Digest, OrgId
from node.base.work import FILES_BYTES_MAX, ItemResult, WorkError
from node.core.tasks import Collect
from node.core.tasks.owner import as_reason
from node.engine.exchange import Fetcher, File, Liars, Search, Watch
from node.engine.exchange.fetching import Piece
from node.engine.tasks.documents import DOCUMENT_BYTES_MAX, DocumentError, Outcome, Results, read_results, same
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.requests import TaskResult, TaskResultFile
from node.engine.tasks.running import Place, RangeRunner
from node.engine.tasks.shelf import Shelf
from node.ledger.contracts.tasks import Due, Judgement, RangeId, Task
from node.ledger.contracts.tasks.types import AGAIN_MAX

SHOWN_CHARACTERS_MAX = 200


@dataclass(frozen=True, slots=True)
class Judged:
    """What came of a reported range."""

    judgement: Judgement | None
    """None if the runner didn't give the result; it is asked again."""
    is_tried: bool = False
    """Whether an item was run again."""
    broken: str | None = None
    """Why it fails here, too; None if it doesn't."""


class Collector:
    """Judges for one member."""

    def __init__(self, org: OrgId, fetcher: Fetcher, inputs: InputStore, shelf: Shelf, runner: RangeRunner) -> None:
        self._org = org
        self._fetcher = fetcher
        self._inputs = inputs
        self._shelf = shelf
        self._runner = runner

    async def judge(self, what: Collect, task: Task, price_ms: int, where: Place) -> Judged:
        """Fetch a result, run an item again where that is wanted, and keep what is right. Raises `OSError`.

        `price_ms` is the price of an item if none is run again.
        """
        due, place = what.due, RangeId(what.due.task, what.due.start)
        piece = File(TaskResult(*place), what.result, DOCUMENT_BYTES_MAX)
        try:
            if not await self._fetch(piece, due.runner):
                return Judged(None)
            results = await asyncio.to_thread(read_results, piece.content, what.count)
            if not await self._fetch_files(due, results):
                return Judged(None)
        except (DocumentError, Liars) as error:
            return await self._refused(due, f"the result for item {due.start} can't be used: {error}")
        failed = [index for index, one in enumerate(results.items) if one.failure is not None]
        is_tried, broken = False, None
        if what.is_checked or (failed and not task.terms.sources):
            index = random.choice(failed or range(what.count))
            there = results.items[index]
            # Where this machine can't run the program at all, results count as they come.
            with suppress(WorkError):
                here = await self._runner.again(due.task, task, due.start + index, where)
                inputs = await self._inputs.get(due.task, task)
                if (why := self._difference(due.runner, here, there, inputs.tolerance)) is not None:
                    return await self._refused(due, f"item {due.start + index} {why}")
                price_ms = max(1, round(here.seconds * 1000))
                is_tried, broken = True, None if there.failure is None else here.failure
        await asyncio.to_thread(self._shelf.keep_results, place, due.runner, results)
        return Judged(Judgement(due.start, due.runner, price_ms, ""), is_tried, broken)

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
        """Whether the runner gave it. Raises `Liars`, `OSError`."""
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

    async def _fetch_files(self, due: Due, results: Results) -> bool:
        """Whether the runner gave all files of the items. Raises `Liars`, `OSError`."""
        for index, one in enumerate(results.items):
            left_bytes = FILES_BYTES_MAX
            for name, digest in one.files.items():
                asked = TaskResultFile(due.task, due.start, index, name)
                piece = File(asked, Digest(bytes.fromhex(digest)), left_bytes)
                if not await self._fetch(piece, due.runner):
                    return False
                content = piece.content
                left_bytes -= len(content)
                await asyncio.to_thread(self._shelf.keep_file, due.task, due.start + index, name, content)
        return True

    async def _refused(self, due: Due, fault: str) -> Judged:
        """A judgement by which the runner takes no further part, and others do anew what it did."""
        spans = await asyncio.to_thread(self._shelf.forget_results, due.task, due.runner)
        return Judged(Judgement(due.start, due.runner, 0, as_reason(fault), tuple(spans[:AGAIN_MAX])))


def _shown(value: Any) -> str:
    """A value as far as it has room in a sentence."""
    text = json.dumps(value)
    return text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}…"
