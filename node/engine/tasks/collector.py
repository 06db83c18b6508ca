"""Collects and verifies the results that other members report for this member's tasks.

A range may run at several members, and a verdict may never reach the ledger: another runner's result can be accepted
first, or the daemon can stop. So that no accepted item is lost:

- The first valid result of a range stays, and any other if it has failures. Only a rejected runner's are replaced.
- A rejection deletes nothing. It is stored, and repeated for the runner's other results until the ledger has it.
- Verdicts are recorded in the order in which they change the store.
"""

import asyncio
import random
import shutil
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from node.base.free_space import NoSpace, require_space
from node.base.jsonreader import JsonArray
from node.base.ports import BadChunk, LinkError
from node.base.types import Digest, OrgId
from node.base.work import FILES_BYTES_MAX
from node.core.tasks import Collect
from node.core.tasks.attempts import spans_to_retry
from node.core.tasks.owner import as_reason
from node.engine.exchange import CorruptSources, Fetcher, File, Search, Watch
from node.engine.exchange.fetching import Piece
from node.engine.tasks.documents import (
    REMAINS,
    DocumentError,
    Outcome,
    read_remains,
    read_results,
    results_bytes_max,
)
from node.engine.tasks.errors import NotPermitted
from node.engine.tasks.inputs import InputStore
from node.engine.tasks.requests import TaskResult, TaskResultFile
from node.engine.tasks.runner import PoolSpec, RangeRunner
from node.engine.tasks.spot_checks import Sample, SpotChecker, verified_items
from node.engine.tasks.store import TaskStore
from node.ledger.contracts.tasks import Due, RangeId, Runner, Span, Task, Verdict
from node.ledger.contracts.tasks.types import AGAIN_MAX

REMAINS_WAIT_S = 5.0
"""How long to ask a runner for its remains. It refuses until it has seen the task's end and stopped its items."""
REMAINS_POLL_S = 0.25
REMAINS_S = 600.0
"""The time limit for fetching and verifying them, because the task's result waits for that."""
INVALID = "its result was invalid"
DIFFERENT = "its result differed when the task's owner ran the item again"
"""The reasons on the ledger. The details quote results, so they stay with the task's owner."""


@dataclass(frozen=True, slots=True)
class Verification:
    """The outcome of verifying a reported range."""

    verdict: Verdict
    failed: int = 0
    """The number of failed items."""
    retried: tuple[Span, ...] = ()
    was_compared: bool = False
    """Whether an item succeeded at both members. A failure at either says nothing about the runner's values."""


@dataclass(frozen=True, slots=True)
class _Fault:
    """Why a result is rejected."""

    reason: str
    details: str


@dataclass(frozen=True, slots=True)
class _Staged:
    """What stays in memory of a result while it waits to be checked."""

    failed: list[int]
    success: Sample | None
    failure: Sample | None


class Collector:
    """Verifies results for one member."""

    def __init__(
        self, org: OrgId, fetcher: Fetcher, inputs: InputStore, task_store: TaskStore, runner: RangeRunner
    ) -> None:
        self._fetcher = fetcher
        self._inputs = inputs
        self._task_store = task_store
        self._checker = SpotChecker(org, inputs, task_store, runner)
        self.disputes = self._checker.disputes
        """See `SpotChecker.disputes`."""
        self._fetching: defaultdict[OrgId, asyncio.Lock] = defaultdict(asyncio.Lock)
        """Fetch one document per runner at a time, to bound memory use."""
        self._absences: Counter[OrgId] = Counter()
        self._committing = asyncio.Lock()

    async def verify(
        self, collect: Collect, task: Task, price_ms: int, pool: PoolSpec, record: Callable[[Verification], None]
    ) -> bool:
        """Fetch a result, rerun an item if required, store the result if it is valid, and `record` the outcome.

        `price_ms` is the price of an item if none is rerun. Returns False, and records nothing, if the runner did not
        deliver the result, or if its check is forbidden. Raises `NoSpace`, `OSError`.
        """
        stage = await asyncio.to_thread(self._task_store.new_stage)
        try:
            finding = await self._check(collect, task, price_ms, pool, stage)
            if finding is None:
                return False
            async with self._committing:
                record(await asyncio.to_thread(self._commit, collect, finding, stage))
            return True
        except NotPermitted:
            return False
        finally:
            await asyncio.to_thread(shutil.rmtree, stage, ignore_errors=True)

    async def collect_remains(self, id_: Digest, task: Task, org: OrgId, runner: Runner, pool: PoolSpec) -> None:
        """Fetch, verify and store the items that a runner had finished when the task was stopped. Raises `OSError`."""
        due, stage = Due(id_, REMAINS, org), await asyncio.to_thread(self._task_store.new_stage)
        try:
            with suppress(TimeoutError, NotPermitted, NoSpace):
                async with asyncio.timeout(REMAINS_S):
                    await self._collect_remains(due, task, runner, pool, stage)
        except (DocumentError, CorruptSources) as error:
            details = as_reason(f"the results that it sent after the task's end are invalid: {error}")
            await asyncio.to_thread(self._task_store.keep_fault, id_, org, details)
        finally:
            await asyncio.to_thread(shutil.rmtree, stage, ignore_errors=True)

    async def _collect_remains(self, due: Due, task: Task, runner: Runner, pool: PoolSpec, stage: Path) -> None:
        # A runner cannot have more than it was given. It may not yet have seen which of that was accepted.
        count_max = min(runner.taken, task.terms.items)
        if (content := await self._ask_for_remains(due, results_bytes_max(count_max))) is None:
            return
        outcomes = await asyncio.to_thread(read_remains, content, count_max, task.terms.items)
        if not outcomes or (failed := await self._stage_outcomes(due, outcomes, stage)) is None:
            return
        index = _choose_success(len(outcomes), failed)
        if index is not None and not await asyncio.to_thread(verified_items, self._task_store, due.task, due.runner):
            outcome = await asyncio.to_thread(_outcome, outcomes, index)
            item = RangeId(due.task, outcome.start or 0).item
            check = await self._checker.check(Sample(due.task, task, due.runner, item, outcome), pool)
            if check.fault is not None:
                await asyncio.to_thread(self._task_store.keep_fault, due.task, due.runner, as_reason(check.fault))
                return
        await asyncio.to_thread(self._task_store.keep_results, RangeId(due.task, REMAINS), due.runner, stage)

    async def _ask_for_remains(self, due: Due, bytes_max: int) -> bytes | None:
        """Only over a direct link: the ledger has no digest of them, so a relay could send its own."""
        deadline_s = asyncio.get_running_loop().time() + REMAINS_WAIT_S
        while asyncio.get_running_loop().time() < deadline_s:
            for source in self._fetcher.sources([due.runner]):
                if source.via is None:
                    with suppress(LinkError, BadChunk):
                        return await self._fetcher.ask(source, TaskResult(due.task, REMAINS), bytes_max)
            await asyncio.sleep(REMAINS_POLL_S)
        return None

    async def _check(
        self, collect: Collect, task: Task, price_ms: int, pool: PoolSpec, stage: Path
    ) -> Verification | _Fault | None:
        """Stage a result and check it. Returns None if the runner did not deliver it."""
        due, range_id = collect.due, RangeId(collect.due.task, collect.due.start)
        if (details := (await asyncio.to_thread(self._task_store.faults, due.task)).get(due.runner)) is not None:
            return _Fault(INVALID, details)
        attempts = await self._inputs.attempts(due.task, task)
        try:
            staged = await self._stage_serially(collect, task, stage)
        except (DocumentError, CorruptSources) as error:
            # The parser's error quotes the result, which may have rows.
            details = "" if task.terms.sources else f": {error}"
            return _Fault(INVALID, f"the result of the range starting at item {range_id.item} is invalid{details}")
        if staged is None:
            return None
        samples = []
        # A failure that another attempt will confirm or correct is no reason to blame a runner: the item may be flaky.
        is_last_attempt = range_id.earlier_attempts >= attempts - 1
        if staged.failure is not None and is_last_attempt and not task.terms.sources:
            samples.append(staged.failure)
        if staged.success is not None and collect.is_checked:
            samples.append(staged.success)
        was_compared = False
        for sample in samples:
            check = await self._checker.check(sample, pool)
            if check.fault is not None:
                return _Fault(DIFFERENT, check.fault)
            price_ms = check.item_ms or price_ms
            was_compared = check.has_succeeded and sample is staged.success
        verdict = Verdict(due.start, due.runner, price_ms, "")
        retried = spans_to_retry(range_id, staged.failed, attempts)
        return Verification(verdict, len(staged.failed), retried, was_compared)

    def _commit(self, collect: Collect, finding: Verification | _Fault, stage: Path) -> Verification:
        """Store a valid result. Otherwise, exclude its runner from the task and have its ranges run again. Blocking."""
        due = collect.due
        if isinstance(finding, _Fault):
            self._task_store.keep_fault(due.task, due.runner, as_reason(finding.details))
        elif due.runner not in self._task_store.faults(due.task):
            self._task_store.keep_results(RangeId(due.task, due.start), due.runner, stage)
            return finding
        reason = finding.reason if isinstance(finding, _Fault) else INVALID
        again = self._task_store.ranges_of(due.task, due.runner)[:AGAIN_MAX]
        return Verification(Verdict(due.start, due.runner, 0, reason, tuple(again)))

    async def _stage_serially(self, collect: Collect, task: Task, stage: Path) -> _Staged | None:
        """Stage a result, one at a time for each runner.

        Returns None if the runner failed to deliver this result, or an earlier one while this call was queued.
        """
        runner = collect.due.runner
        absences = self._absences[runner]
        async with self._fetching[runner]:
            if self._absences[runner] != absences:
                return None
            staged = await self._stage(collect, task, stage)
            self._absences[runner] += staged is None
            return staged

    async def _stage(self, collect: Collect, task: Task, stage: Path) -> _Staged | None:
        """Fetch a result with its files into the folder. Raises `DocumentError`, `CorruptSources`, `OSError`."""
        due = collect.due
        piece = File(TaskResult(due.task, due.start), collect.result, results_bytes_max(collect.count))
        if not await self._fetch(piece, due.runner):
            return None
        outcomes = await asyncio.to_thread(lambda: read_results(piece.content, collect.count))
        failed = await self._stage_outcomes(due, outcomes, stage)
        if failed is None:
            return None
        return await asyncio.to_thread(_with_samples, due, task, outcomes, failed)

    async def _stage_outcomes(self, due: Due, outcomes: JsonArray[Outcome], stage: Path) -> list[int] | None:
        """Stage outcomes and their files. Returns the failed ones' indexes, or None if a file was not delivered."""
        failed, with_files = await asyncio.to_thread(_classify, outcomes)
        for index in with_files:
            if not await self._fetch_files(due, index, await asyncio.to_thread(_outcome, outcomes, index), stage):
                return None
        await asyncio.to_thread(require_space, stage, len(outcomes.text))
        await asyncio.to_thread(self._task_store.stage_results, stage, due.runner, outcomes)
        return failed

    async def _fetch(self, piece: Piece, runner: OrgId) -> bool:
        """Returns whether the runner delivered the piece. Raises `CorruptSources`, `OSError`."""
        unobtainable = asyncio.Event()
        watch = Watch(unobtainable=lambda _reason: unobtainable.set())
        work = asyncio.ensure_future(self._fetcher.fetch(Search(piece, lambda: [runner], watch=watch)))
        absent = asyncio.ensure_future(unobtainable.wait())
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
        """Returns whether the runner delivered all files of an item. Raises `CorruptSources`, `OSError`."""
        left_bytes = FILES_BYTES_MAX
        for name, digest in outcome.files.items():
            piece = File(TaskResultFile(due.task, due.start, index, name), Digest(bytes.fromhex(digest)), left_bytes)
            if not await self._fetch(piece, due.runner):
                return False
            content = piece.content
            left_bytes -= len(content)
            await asyncio.to_thread(require_space, stage, len(content))
            await asyncio.to_thread(self._task_store.stage_file, stage, index, name, content)
        return True


def _with_samples(due: Due, task: Task, outcomes: JsonArray[Outcome], failed: list[int]) -> _Staged:
    """Draw one successful and one failed item. Blocking."""
    first_item = RangeId(due.task, due.start).item

    def sample(index: int | None) -> Sample | None:
        return None if index is None else Sample(due.task, task, due.runner, first_item + index, outcomes[index])

    success = sample(_choose_success(len(outcomes), failed))
    failure = sample(random.choice(failed) if failed else None)
    return _Staged(failed, success, failure)


def _choose_success(count: int, failed: list[int]) -> int | None:
    """The index of a random successful item; None if all have failed."""
    succeeded = sorted(set(range(count)).difference(failed))
    return random.choice(succeeded) if succeeded else None


def _classify(outcomes: JsonArray[Outcome]) -> tuple[list[int], list[int]]:
    """The indexes of the failed items, and of the successful items that wrote files."""
    failed, with_files = [], []
    for index, outcome in enumerate(outcomes):
        if outcome.failure is not None:
            failed.append(index)
        elif outcome.files:
            with_files.append(index)
    return failed, with_files


def _outcome(outcomes: JsonArray[Outcome], index: int) -> Outcome:
    return outcomes[index]
