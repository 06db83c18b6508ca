"""Answers this member's open queries: approves or refuses each, and ends those that have waited too long."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import structlog

from node.analytics.errors import AnalyticsError
from node.analytics.spec.recipe import decode_recipe
from node.analytics.spec.validation import Validate
from node.app.consent.entries.open_queries import is_awaited, is_unlisted, needs_person
from node.app.consent.exits.job_gate import JobGate
from node.app.daemon.studies.checks import why_invalid
from node.app.daemon.studies.data import StudyData
from node.app.daemon.studies.query_approvals import QueryApprovals
from node.base.codec import encode
from node.base.ml.ports import LearnerError
from node.base.ports import Clock, StateReader, Writes
from node.base.types import Digest, Height, OrgId
from node.core.averaging.round_plan import ledger_reason
from node.core.permits import Refusal
from node.engine.capability import Capability
from node.engine.containment import contain_errors
from node.engine.training.algorithms.statistics import study_of
from node.ledger.contracts import studies, training
from node.ledger.contracts.contract import WHY_CHARACTERS_MAX, view
from node.ledger.contracts.studies import StudyView
from node.ledger.contracts.training import EndQuery, JobView, Refuse
from node.ledger.system import head, later_ms

CHECK_S: Final = 1.0
"""How often deadlines are checked while there are open queries or workers."""
CLOCK_MARGIN_MS: Final = 5_000
"""Before the block time reaches a query's deadline, its analyst's `end-query` would count as a cancellation."""
LOAD_S_MAX: Final = 3_600.0
DATA_UNUSABLE: Final = (
    "The data that it approved has changed, is gone or unreadable, or has a privacy budget. "
    "Its operator sees the cause with: lepton study show"
)

log = structlog.get_logger()


class QueryAgent(Capability):
    """Reconciles the ledger's open queries with this member's decisions."""

    is_joint_work = True

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        clock: Clock,
        data: StudyData,
        gate: JobGate,
        approvals: QueryApprovals,
        submit: Callable[[str, str, bytes], Awaitable[None]],
        why_paused: Callable[[], str | None],
        on_refusal: Callable[[JobView, bytes], Awaitable[None]],
        record_results: Callable[[], None],
    ) -> None:
        """`submit` may be repeated until the ledger records the call."""
        self._org = org
        self._state = state
        self._clock = clock
        self._data = data
        self.gate = gate
        self.approvals = approvals
        self._submit = submit
        self._why_paused = why_paused
        self._on_refusal = on_refusal
        self._record_results = record_results
        self._wake = asyncio.Event()
        self._loading: dict[Digest, asyncio.Task[None]] = {}
        self._block_mono_ms = clock.now().mono_ms

    def on_block(self, height: Height, writes: Writes | None) -> None:
        """Wake up if a study has changed, which includes a new query."""
        self._block_mono_ms = self._clock.now().mono_ms
        if writes is None or studies.changed_studies(writes):
            self._wake.set()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self._wake.clear()
                is_paused = self._why_paused() is not None
                queries = training.open_queries(view(self._state, training.CONTRACT))
                queries = [query for query in queries if self._org in (query.analyst, *query.terms.participants)]
                for query in () if is_paused else queries:
                    with contain_errors(partial(_log_bug, query)) as attempt:
                        await self._answer(study_of(self._state, query), query, group)
                    if attempt.has_failed and is_awaited(query, self._org):
                        await self._refuse(query, "Checking the query failed unexpectedly. Its log has the traceback.")
                self._loading = {id_: task for id_, task in self._loading.items() if not task.done()}
                self._data.held_out.forget({query.id for query in queries})
                await self._data.stop_unused()
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHECK_S if queries or self._data.workers else None):
                        await self._wake.wait()

    def wake(self) -> None:
        """Look again, because a worker may have started."""
        self._wake.set()

    async def why_refused(self, study: StudyView, query: JobView) -> str | None:
        """Why this member cannot approve the query; None if it can. The reason may be published."""
        if (why := why_invalid(self._state, study, query, self._now_ms())) is not None:
            return why
        if (why := self._data.why_not_asked(study, query)) is not None:
            return why
        asked = decode_recipe(query.terms.recipe)
        if isinstance(asked, Validate):
            # The journal follows the ledger with a delay, and the job may only just have ended.
            self._record_results()
            if (why := self._data.held_out.why_not(asked, study.terms.owners)) is not None:
                return why
        try:
            await self._data.fits.used_by(query)
        except AnalyticsError as error:
            return str(error)
        try:
            await (self._data.verify_job(study, asked) if isinstance(asked, Validate) else self._data.verify(study))
        except (AnalyticsError, OSError) as error:
            log.warning("cannot use the study's data", study=study.id.hex(), reason=str(error))
            has_expired = self.gate.why_not_asked(study, query) is Refusal.EXPIRED
            return Refusal.EXPIRED.value if has_expired else DATA_UNUSABLE
        return self._why_unpermitted(study, query)

    def _why_unpermitted(self, study: StudyView, query: JobView) -> str | None:
        refusal = self.gate.why_not_asked(study, query)
        return None if refusal is None else refusal.value

    async def _answer(self, study: StudyView, query: JobView, group: asyncio.TaskGroup) -> None:
        if self._is_overdue(study, query):
            await self._submit(training.CONTRACT, "end-query", encode(EndQuery(query.id)))
        elif is_awaited(query, self._org):
            if needs_person(study, query, self._org):
                why = why_invalid(self._state, study, query, self._now_ms()) or self._why_unpermitted(study, query)
            elif (why := await self.why_refused(study, query)) is None:
                why = await self._approve(study, query, group)
            if why is not None:
                await self._refuse(query, why)

    def _is_overdue(self, study: StudyView, query: JobView) -> bool:
        now_ms = self._now_ms()
        if query.analyst == self._org:
            # The ledger takes the analyst's call at any time, so a clock that is ahead would cancel the query.
            now_ms = head(self._state).time_ms + self._clock.now().mono_ms - self._block_mono_ms
        # People need more than ten minutes. They have until the study expires.
        ends_ms = study.terms.expires_ms if is_unlisted(study, query) else 0
        return query.expires_ms is not None and now_ms >= max(query.expires_ms, ends_ms) + CLOCK_MARGIN_MS

    async def _approve(self, study: StudyView, query: JobView, group: asyncio.TaskGroup) -> str | None:
        """Returns why this member cannot approve after all; None if it has."""
        try:
            method, payload = await self.approvals.call(study, query)
        except LearnerError as error:
            return str(error)
        await self._submit(training.CONTRACT, method, payload)
        # A private query is still refundable, so it must not yet cause any work on the rows.
        if study.id not in self._loading and query.name != "validate" and study.privacy is None:
            self._loading[study.id] = group.create_task(self._load(study))
        return None

    async def _refuse(self, query: JobView, why: str) -> None:
        refusal = Refuse(query.id, ledger_reason(why)[:WHY_CHARACTERS_MAX].strip())
        await self._submit(training.CONTRACT, "refuse", encode(refusal))
        await self._on_refusal(query, encode(refusal))

    async def _load(self, study: StudyView) -> None:
        """Read the rows while the query starts. If that fails, its first round tries again and reports the error."""
        with suppress(AnalyticsError, OSError):
            async with asyncio.timeout(LOAD_S_MAX):
                await self._data.load(study)

    def _now_ms(self) -> int:
        return later_ms(self._state, self._clock.now().wall_ms)


def _log_bug(query: JobView, error: Exception) -> None:
    log.error("cannot check a query", job=query.id.hex(), exc_info=error)
