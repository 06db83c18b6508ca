"""The rows with which this member approved its studies: whether they may be used, their workers and their history."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Final

import numpy as np

from node.analytics.data.choices import Choices
from node.analytics.errors import AnalyticsError, Blocked
from node.analytics.spec.names import listed, option
from node.analytics.spec.query import Safeguards
from node.analytics.spec.recipe import decode_recipe
from node.analytics.spec.validation import Validate
from node.analytics.worker.client import WorkerClient
from node.analytics.worker.messages import Compare, Compared, Contribute, Contributed, Load, Loaded, Table
from node.app.consent.datasets.approved_data import ApprovedRows
from node.app.consent.lifecycle.store import journal_of
from node.app.consent.lifecycle.study_records import History, StudyRecords
from node.app.daemon.studies.charges import why_other_limit, why_unpaid
from node.app.daemon.studies.documents import is_paused
from node.app.daemon.studies.own_fits import OwnFits
from node.app.daemon.studies.own_tables import OwnTables
from node.app.daemon.studies.owners import OwnerConsent
from node.app.folder.study_choices import StudyChoices
from node.base.messages import Message
from node.base.ml.ports import LearnerError
from node.base.ports import Clock, StateReader
from node.base.shielding import shielded
from node.base.types import Digest, OrgId
from node.core.averaging.sum import Int32s
from node.core.permits import EgressPolicy, Kind
from node.core.permits.gate import refusal_for
from node.core.permits.status import Condition
from node.engine.training.algorithms.statistics import computation_of, encoded_plan_of, plan_of
from node.engine.training.egress import query_violation, sites_min, study_violations
from node.engine.training.validation import HeldOutScores
from node.ledger.contracts import studies
from node.ledger.contracts.contract import view
from node.ledger.contracts.studies import StudyState, StudyView
from node.ledger.contracts.training import JobView, Used
from node.ledger.system import later_ms

IDLE_MS: Final = 900_000
"""A worker is stopped after this long without a request."""
IDLE_WORKERS_MAX: Final = 4
UNSCORED: Final = "job-not-scored"
"""The code of the errors that don't affect other queries."""
PAUSED: Final = "It has paused the study to review a change of its data. Ask again once it has resumed the study."
"""What the other members are told."""


@dataclass(slots=True)
class _Worker:
    client: WorkerClient
    used_ms: int
    users: int = 0


class StudyData:
    """Implements the engine's `StudyRows`. Methods raise `AnalyticsError`, whose message is private, and `OSError`."""

    def __init__(
        self,
        org: OrgId,
        state: StateReader,
        clock: Clock,
        rows: ApprovedRows,
        records: StudyRecords,
        egress: EgressPolicy,
        memory_mb: int | None,
        held_out: HeldOutScores,
        fits: OwnFits,
    ) -> None:
        self._org = org
        self._state = state
        self._clock = clock
        self._rows = rows
        self._records = records
        self._egress = egress
        self._memory_mb = memory_mb
        self.consent = OwnerConsent(org, state, records)
        self.tables = OwnTables(state, journal_of(records.folder))
        self.fits = fits
        self.held_out = held_out
        """What a `validate` query reads instead of the study's rows."""
        self.workers: dict[Digest, _Worker] = {}
        """By study."""
        self.errors: dict[Digest, str] = {}
        """Why the last attempt to use a study's data failed."""
        self.layout_warnings: dict[Digest, tuple[str, ...]] = {}
        """Why a study's rows may be wrong, as of its last query. Only their owner may see this."""
        self._history_locks = defaultdict[Digest, asyncio.Lock](asyncio.Lock)
        self._stopping = defaultdict[Digest, asyncio.Lock](asyncio.Lock)

    def why_not(self, study: StudyView, values: int = 0) -> str | None:
        """Why this member's policy or the ledger forbids using the rows now. The reason may be published."""
        try:
            plan = plan_of(study)
        except AnalyticsError as error:
            return str(error)
        if inconsistent := why_other_limit(study) or self._rows.why_refused(study):
            return inconsistent
        if violations := study_violations(self._egress, plan, len(study.terms.owners), values):
            return f"this member's egress policy does not allow it: {'; '.join(violations)}"
        status = self._rows.status(Kind.STUDY, study.id)
        if unusable := refusal_for(status):
            # A study can resume after an opt-out.
            return PAUSED if status.condition in (Condition.RETIRED, Condition.PAUSED) else unusable.value
        approval, now_ms = study.approval_of(self._org), later_ms(self._state, self._clock.now().wall_ms)
        if approval is None:
            return None
        if why := self.consent.why_not_queried(study):
            return why
        refusal = studies.why_not_used(
            self._state, approval.used, self._org, study.terms.purpose, study.privacy, time_ms=now_ms
        )
        return None if refusal is None else refusal.reason

    def is_paused(self, study: StudyView) -> bool:
        """Whether an open study waits for this member to accept an exclusion of persons from its data."""
        now_ms = later_ms(self._state, self._clock.now().wall_ms)
        return is_paused(study, partial(self._rows.status, Kind.STUDY, study.id), now_ms)

    def why_not_asked(self, study: StudyView, query: JobView) -> str | None:
        """Like `why_not`, for one query. Raises `AnalyticsError` if the query is invalid."""
        computation, recipe = computation_of(study, query), query.terms.recipe
        asked = decode_recipe(recipe)
        if isinstance(asked, Validate) and self._rows.status(Kind.JOB, Digest(bytes.fromhex(asked.job))).is_retired:
            return f"It no longer uses the data that it approved for job {asked.job[:16]}. Train a new model."
        violation = query_violation(self._egress, asked)
        return self.why_not(study, computation.length) or violation or why_unpaid(self._state, study, query, self._org)

    @property
    def sites_min(self) -> int:
        return sites_min(self._egress)

    def why_not_added(self, levels: Mapping[str, Sequence[str]]) -> list[str]:
        """Why this member's approval may not publish these levels of open columns."""
        return [
            Message.of(
                "{name}: undeclared {own}, and egress.allow_open_columns is false. To declare a level, run: "
                "{lepton study amend} {level}",
                name=name,
                own=listed(own),
                level=option("--level", name, own[0]),
            )
            for name, own in levels.items()
            if not self._egress.allow_open_columns
        ]

    def choices(self, study: StudyView) -> StudyChoices:
        """The choices of this member's approval on the ledger. Blocking."""
        return self._records.choices(study.id, self._approved(study))

    async def review(
        self, study: StudyView, path: Path, choices: StudyChoices, used: Sequence[Used]
    ) -> tuple[Loaded, History]:
        """Check a table against the study's plan, and against the earlier queries on it. `used` is its data set."""
        await self._require_no_bypass(study, path, used)
        history = await asyncio.to_thread(self._records.history, choices.sha256)
        request = Load(table=_table(study, path, choices), again=True)
        async with self._worker(study.id) as worker:
            return (await worker.request(request, [encoded_plan_of(study), *history.cohorts], Loaded))[0], history

    async def compare(
        self, study: StudyView, path: Path, choices: StudyChoices, other: Path, other_read_as: tuple[str, ...]
    ) -> Compared:
        """How a table differs from another, in the study's columns."""
        request = Compare(table=_table(study, path, choices), other=str(other), other_read_as=other_read_as)
        async with self._worker(study.id) as worker:
            return (await worker.request(request, [encoded_plan_of(study)], Compared))[0]

    async def verify(self, study: StudyView) -> None:
        """Check that the approved data is unchanged, and has no privacy budget that the study would bypass."""
        async with self._using(study):
            pass

    async def verify_job(self, study: StudyView, query: Validate) -> None:
        """Like `verify`, for the data of the job to validate."""
        with self._validating(study, query):
            await self.held_out.verify(query)

    async def load(self, study: StudyView) -> None:
        """Have the worker read the rows, unless it has them."""
        async with self._using(study) as (worker, table):
            history = await asyncio.to_thread(self._records.history, _sha256(table))
            await worker.request(Load(table=table), [encoded_plan_of(study), *history.cohorts], Loaded)

    async def begin(self, study: StudyView) -> bool:
        table, owners = (await asyncio.to_thread(self.choices, study)).sha256, study.terms.owners
        async with self._history_locks[table]:
            history = await asyncio.to_thread(self._records.history, table)
            if owners not in history.owners:
                await self._keep(table, replace(history, owners=(*history.owners, owners)))
        return any(earlier != owners for earlier in history.owners)

    async def contribute(
        self, study: StudyView, query: JobView, state: bytes, secret: bytes, *, own_cells: bool, safeguards: Safeguards
    ) -> Int32s:
        if (why := self.why_not_asked(study, query)) is not None:
            raise AnalyticsError(why)
        try:
            await self._rows.record_use(query)
        except LearnerError as error:
            self.errors[study.id] = str(error)
            raise AnalyticsError(str(error)) from error
        if isinstance(asked := decode_recipe(query.terms.recipe), Validate):
            # The study's table is not read, so nothing else requires this member's own record of its approval.
            await asyncio.to_thread(self.choices, study)
            with self._validating(study, asked):
                frame = await self.held_out.frame(query.id, asked, study.terms.owners)
            computation = computation_of(study, query, own_cells=own_cells, safeguards=safeguards)
            return await asyncio.to_thread(lambda: computation.contribute(computation.open(state), frame, secret))
        fits = await self.fits.used_by(query)
        # Otherwise two studies could each use a cohort that the other's rules out.
        async with self._using(study) as (worker, table), self._history_locks[_sha256(table)]:
            history = await asyncio.to_thread(self._records.history, _sha256(table))
            request = Contribute(
                table=table,
                query=query.id.hex(),
                sites=study.terms.owners,
                site=self._org,
                own_cells=own_cells,
                safeguards=safeguards,
                row_secret=self._rows.row_secret(query.id).hex(),
                data_tag=self._rows.data_tag(study.origin, _sha256(table)),
                fits=tuple(fits.items()),
            )
            inputs = [encoded_plan_of(study), query.terms.recipe, state, secret, *history.cohorts]
            reply, parts = await worker.request(request, inputs, Contributed)
            self.layout_warnings[study.id] = reply.warnings
            cohorts = tuple(dict.fromkeys([*history.cohorts, *map(bytes, parts[1:])]))
            if reply.veto is None and cohorts != history.cohorts:
                await self._keep(_sha256(table), replace(history, cohorts=cohorts))
        if reply.veto is not None:
            raise Blocked(reply.veto, "This site vetoes the round.")
        return np.frombuffer(parts[0], "<i4")

    async def stop_unused(self) -> None:
        """Stop the workers that are idle, or whose rows may no longer be used."""
        by_use = sorted(self.workers, key=lambda id_: self.workers[id_].used_ms, reverse=True)
        for rank, id_ in enumerate(by_use):
            if id_ not in self.workers:
                continue
            worker, study = self.workers[id_], studies.study(view(self._state, studies.CONTRACT), id_)
            is_open = study is not None and study.state in (StudyState.PROPOSED, StudyState.ACTIVE)
            is_idle = rank >= IDLE_WORKERS_MAX or self._clock.now().mono_ms >= worker.used_ms + IDLE_MS
            if not worker.users and (study is None or not is_open or is_idle or self.why_not(study)):
                await self._stop(id_)

    async def evict(self, study: Digest) -> None:
        """Stop a study's worker, even during a request. No earlier stop releases the study's rows after this."""
        if study in self.workers:
            await self._stop(study)
        elif study in self._stopping:
            async with self._stopping[study]:
                pass

    async def close(self) -> None:
        """Stop all workers."""
        for id_ in tuple(self.workers):
            await self._stop(id_)

    @contextmanager
    def _validating(self, study: StudyView, query: Validate) -> Iterator[None]:
        try:
            yield
        except (LearnerError, OSError) as error:
            self.errors[study.id] = Message.error(
                UNSCORED, "cannot score the held-out rows of job {job}: {reason}", job=query.job[:16], reason=error
            )
            raise AnalyticsError(self.errors[study.id]) from error
        self.errors.pop(study.id, None)

    async def _stop(self, study: Digest) -> None:
        worker = self.workers.pop(study)
        async with self._stopping[study]:
            await worker.client.stop()
            if study not in self.workers:
                await self._rows.release(study)

    async def _keep(self, table: Digest, history: History) -> None:
        """Finish the write even if cancelled: it must not overwrite that of the lock's next holder."""
        writing = asyncio.ensure_future(asyncio.to_thread(self._records.keep_history, table, history))
        try:
            await shielded(writing)
        finally:
            await asyncio.wait([writing])

    @asynccontextmanager
    async def _worker(self, study: Digest) -> AsyncIterator[WorkerClient]:
        worker = self.workers.setdefault(study, _Worker(WorkerClient(self._memory_mb), 0))
        worker.users += 1
        try:
            yield worker.client
        finally:
            worker.users -= 1
            worker.used_ms = self._clock.now().mono_ms

    @asynccontextmanager
    async def _using(self, study: StudyView) -> AsyncIterator[tuple[WorkerClient, Table]]:
        async with self._worker(study.id) as worker:
            try:
                yield worker, await self._approved_table(study)
            except (AnalyticsError, OSError) as error:
                self.errors[study.id] = str(error)
                raise
        self.errors.pop(study.id, None)

    async def _approved_table(self, study: StudyView) -> Table:
        choices = await asyncio.to_thread(self.choices, study)
        try:
            path, implied = await self._rows.study_table(study, _bypass_advice(study))
        except LearnerError as error:
            raise AnalyticsError(str(error)) from error
        return _table(study, path, replace(choices, read_as=(*choices.read_as, *implied)))

    async def _require_no_bypass(self, study: StudyView, path: Path, used: Sequence[Used]) -> None:
        charged = [] if study.privacy is None else [dataset.data for dataset in used]
        try:
            await self._rows.require_no_bypass(path, charged, _bypass_advice(study))
        except LearnerError as error:
            raise AnalyticsError(str(error)) from error

    def _approved(self, study: StudyView) -> Digest:
        if (approval := study.approval_of(self._org)) is None:
            raise AnalyticsError("this member has not approved the study")
        return approval.data


def _bypass_advice(study: StudyView) -> str:
    cause = "the study is not differentially private" if study.privacy is None else "its unit is not the study's"
    return f"{cause}, so use other data"


def _table(study: StudyView, path: Path, choices: StudyChoices) -> Table:
    return Table(
        path=str(path.absolute()),
        sha256=choices.sha256.hex(),
        choices=Choices.model_validate_json(choices.choices),
        read_as=choices.read_as,
        owners=len(study.terms.owners),
    )


def _sha256(table: Table) -> Digest:
    return Digest(bytes.fromhex(table.sha256))
